package main

import (
	"math/bits"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// This file simulates how a node that is not slow requests ranges from its neighbours, like offers.nextPlan in package swarm.

// rareChoices is among how many pieces the rarest one is chosen.
const rareChoices = 32

// usesRanges reports whether s requests ranges from all neighbours. A crowded node chooses among them (crowd.go).
func (sim *simulation) usesRanges(s *session) bool {
	return !s.node.budget.IsSlow() && !sim.isCrowded(s)
}

// newsDelay returns how long a neighbour waits for its turn, on average. Here, all neighbours hear of a
// piece after that time. In package swarm, the first ones hear sooner, and pass it on meanwhile.
func (sim *simulation) newsDelay(s *session) time.Duration {
	now := sim.clock()
	received := s.node.budget.Rate(now) / int64(time.Second/ranges.NewsInterval) / int64(s.node.budget.Layers(now))
	rounds := max(len(s.links)/ranges.NewsTurns(received), 1)
	return time.Duration(rounds) * ranges.NewsInterval / 2
}

// requestRanges requests runs of pieces from the sender of c, as long as the limits allow that.
func (sim *simulation) requestRanges(c *conn) {
	for sim.requestRange(c) {
	}
}

// requestRange requests one run, and reports whether it did. The number of requests is not limited.
func (sim *simulation) requestRange(c *conn) bool {
	s, peer := sim.sessions[c.receiver], sim.sessions[c.sender]
	if !c.open || s.complete() || s.left {
		return false
	}
	open := sim.chooser.open[:0]
	for i, word := range peer.announced {
		for word = word & s.wanted[i] &^ s.requested[i]; word != 0; word &^= 1 << (63 - bits.LeadingZeros64(word)) {
			open = append(open, int32(64*i+bits.LeadingZeros64(word)))
		}
	}
	if sim.chooser.open = open; len(open) == 0 {
		return false
	}
	all := s.piecesInFlight()
	now, l := sim.clock(), s.layer
	limit := s.node.budget.Neighbours(l.length, now)
	if sim.isCrowded(s) {
		limit = s.node.budget.Crowd(l.length, now)
	}
	s.atLimit = s.atLimit || all >= limit.Pieces
	length := ranges.NextRequest(c.rate, ranges.Flight{Pieces: c.pending() / l.blocks}, ranges.Flight{Pieces: all}, limit, l.length, now)
	if length == 0 {
		return false
	}
	first := sim.random.IntN(len(open))
	for k, start := 1, first; k < min(rareChoices, len(open)); k++ {
		if next := (start + k) % len(open); s.states[open[next]].avail < s.states[open[first]].avail {
			first = next
		}
	}
	for k := first; k < min(first+length, len(open)) && open[k]-open[first] == int32(k-first); k++ {
		requestFrom(s, c, int(open[k]), l.blocks)
		s.requestedAt[open[k]] = sim.now
	}
	sim.addToRing(c)
	return true
}

// continueRanges is called when a piece has arrived on c. If the session was at its limit, its neighbours take turns.
func (sim *simulation) continueRanges(s *session, c *conn) {
	if !s.atLimit {
		sim.requestRanges(c)
		return
	}
	s.atLimit = false
	for more := len(s.links) > 0; more && !s.atLimit; {
		more = false
		for k, start := 0, sim.random.IntN(len(s.links)); k < len(s.links) && !s.atLimit; k++ {
			more = sim.requestRange(s.links[(start+k)%len(s.links)].out) || more
		}
	}
}

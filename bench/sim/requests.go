package main

import (
	"cmp"
	"math/bits"
	"slices"
)

// Constants of the torrent library, with file and line in github.com/anacrolix/torrent v1.62.0.
const (
	// maxConns is the maximum number of connections of a torrent (config.go:319).
	maxConns = 50
	// maxRequests is how many requests a peer accepts at the same time (client.go:1373).
	maxRequests = 1024
)

// candidate is a piece of which a block can be requested from a peer.
type candidate struct {
	piece int
	avail uint8
	rank  uint32 // in the random order of the session (torrent.go:574)
}

// chooser contains the memory that findCandidates uses again in each call.
type chooser struct {
	count [2 * (maxConns + 1)]int
	open  []int32 // pieces with blocks that can be requested from the peer
	found []candidate
}

// requestBlocks requests blocks from the sender of c, like updateRequests in the library. It allows twice as many requests as the
// last update added (peerconn.go:1731), within the window of package swarm. If an update finds no free request, as it often does
// after a HAVE message, there is no further one until all requests are answered (peerconn.go:2046).
func (sim *simulation) requestBlocks(c *conn) {
	s, peer := sim.sessions[c.receiver], sim.sessions[c.sender]
	if !c.open || s.complete() || s.left {
		return
	}
	if sim.usesRanges(s) {
		sim.requestRanges(c)
		return
	}
	if sim.requestInCrowd(s) {
		return
	}
	room := max(1, min(c.window.Limit(), 2*c.added)) - c.pending()
	c.added = 0
	if room <= 0 {
		return
	}
	limit := max(2*s.layer.blocks, 4*(room+c.pending()))
	sim.chooser.findCandidates(s, peer.announced, limit)
	for _, x := range sim.chooser.found {
		if room == 0 {
			break
		}
		taken := requestFrom(s, c, x.piece, room)
		room -= taken
		c.added += taken
		for range taken {
			s.requestedAt[x.piece] = sim.now
			c.window.AddRequest(sim.clock())
		}
	}
	if c.added > 0 {
		sim.addToRing(c)
	}
}

// requestOnIdleConns requests blocks on all connections without open requests.
func (sim *simulation) requestOnIdleConns(s *session) {
	if s.complete() || s.left {
		return
	}
	for _, l := range s.links {
		if l.out.pending() == 0 {
			sim.requestBlocks(l.out)
		}
	}
}

// requestFrom requests at most room blocks of piece p, and returns how many.
func requestFrom(s *session, c *conn, p, room int) int {
	if s.blocks == nil {
		s.addRequested(p)
		c.queue = append(c.queue, request{piece: int32(p)})
		return 1
	}
	state := &s.blocks[p]
	all := s.layer.allBlocks()
	n := 0
	for free := all &^ state.asked; free != 0 && n < room; n++ {
		b := bits.TrailingZeros64(free)
		free &^= 1 << b
		state.asked |= 1 << b
		c.queue = append(c.queue, request{piece: int32(p), block: uint8(b)})
	}
	if state.asked == all {
		s.addRequested(p)
	}
	return n
}

// findCandidates finds the pieces that contain the first limit blocks, in the order in which the library searches: first pieces
// that are partly received, then rare ones, then by number (internal/request-strategy/order.go:22). It sorts them as the library
// then requests them: by availability, then in the random order of the session (requesting.go:200).
func (h *chooser) findCandidates(s *session, announced set, limit int) {
	h.found = h.found[:0]
	h.count = [len(h.count)]int{}
	least, most := len(h.count), -1
	class := func(p int) int {
		k := int(s.states[p].avail)
		if s.blocks == nil || s.blocks[p].got == 0 {
			k += maxConns + 1
		}
		return k
	}
	size := func(p int) int {
		if s.blocks == nil {
			return 1
		}
		return s.layer.blocks - bits.OnesCount64(s.blocks[p].asked)
	}
	h.open = h.open[:0]
	for i, word := range announced {
		for word = word & s.wanted[i] &^ s.requested[i]; word != 0; {
			bit := bits.LeadingZeros64(word)
			word &^= 1 << (63 - bit)
			p := 64*i + bit
			h.open = append(h.open, int32(p))
			k := class(p)
			h.count[k] += size(p)
			least, most = min(least, k), max(most, k)
		}
	}
	last, room := len(h.count), limit // all pieces of the classes before last are used, and room blocks of the class last
	for k := least; k <= most; k++ {
		if h.count[k] >= room {
			last = k
			break
		}
		room -= h.count[k]
	}
	for _, piece := range h.open {
		p := int(piece)
		k := class(p)
		if k > last || k == last && room <= 0 {
			continue
		}
		if k == last {
			room -= size(p)
		}
		h.found = append(h.found, candidate{p, s.states[p].avail, uint32(mix(s.seed, uint64(p)))})
	}
	slices.SortFunc(h.found, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.avail, b.avail), cmp.Compare(a.rank, b.rank))
	})
}

// mix combines two numbers to a pseudo-random one (the finalizer of splitmix64).
func mix(a, b uint64) uint64 {
	x := a*0x9e3779b97f4a7c15 ^ b
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

package swarm

import (
	"cmp"
	"time"
)

// This file is about crowded nodes: those with more neighbours than their link has room for. The library would request
// a piece from each of them. With 48 neighbours at 20 Mbit/s, that is ten seconds of the link, and the uplinks of the first
// nodes carry requests of all later ones. So a crowded node chooses a few neighbours, and requests ranges (ADR 8).

// commonHolders is how many peers must have a piece so that nobody waits for a further holder.
const commonHolders = 4

// A neighbour may decline a range while it sends busyRanges others, or urgentBusyRanges if the node should go first.
const busyRanges, urgentBusyRanges = 3, 4

// isCrowded reports whether the node is crowded.
func (s *Session) isCrowded(now time.Time) bool {
	return s.budget.IsCrowded(int(s.near.Load()), s.pieceLength, now)
}

// busyLimit returns claim.busy. A node goes first if it has little else to request, or is ahead of the neighbour and so
// has waited longer. The caller holds o.mu.
func (o *offers) busyLimit(h *offer, hasChoice bool) int {
	if hasChoice && h.count > o.heldCount() {
		return busyRanges
	}
	return urgentBusyRanges
}

func (o *offers) heldCount() int { return len(o.holders) - int(o.missing.Count()) }

// noteBusy leaves a neighbour that has declined a claim alone for half of the usual time of a range. The claim should stay
// open for the returned pause, which limits the requests while all neighbours are busy.
func (o *offers) noteBusy(c *claim, now time.Time) (pause time.Duration) {
	o.lock()
	defer o.mu.Unlock()
	usual := min(max(o.claimTime, crowdPlanInterval), SilentAfter)
	c.from.busyUntil = now.Add(usual / 2)
	return usual / 16
}

// crowdPatience returns the age at which a request of a crowded node is late: twice the usual time. The caller holds
// o.mu.
func (o *offers) crowdPatience(pieceLength int64) time.Duration {
	if o.claimTime == 0 {
		return slowRangeTime(pieceLength)
	}
	return max(2*o.claimTime, overdueAfter/2)
}

// noteClaimTime records how long a neighbour took for a range.
func (o *offers) noteClaimTime(took time.Duration) {
	o.lock()
	defer o.mu.Unlock()
	o.claimTime = (7*cmp.Or(o.claimTime, took) + took) / 8
}

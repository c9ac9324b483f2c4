package swarm

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/bits-and-blooms/bitset"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// This file decides when the neighbours with news connections hear of the node's new pieces.

// spreadNews gives the neighbours with news connections their turns. Each then hears all that it has missed. A piece spreads
// quickly although few neighbours hear of it at once, because each of those who fetch it tells others.
func (s *Session) spreadNews(ctx context.Context) error {
	for missing := s.Missing(); ; {
		before := missing
		missing = s.Missing()
		turns := ranges.NewsTurns(int64(before-missing) * s.pieceLength)
		if s.offers.giveTurns(turns) {
			if err := s.sleepUnlessDone(ctx, ranges.NewsInterval); err != nil {
				return err
			}
			continue
		}
		if missing == 0 {
			return nil // later neighbours hear all when they connect
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.offers.arrived.added:
		case <-s.Done():
		}
	}
}

func (s *Session) sleepUnlessDone(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-s.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}

// giveTurns wakes up to n neighbours that lack a piece of which they have not heard. Those that have waited longest come
// first. When the node has all pieces, all are woken. It reports whether more turns may follow.
func (o *offers) giveTurns(n int) (again bool) {
	o.lock()
	defer o.mu.Unlock()
	if o.missing.None() {
		for _, h := range o.inTurn {
			concurrent.Wake(h.news.turn)
		}
		return false
	}
	var woken []*offer
	o.inTurn = slices.DeleteFunc(o.inTurn, func(h *offer) bool {
		if len(woken) == n || !o.hasNewsFor(h) {
			return false
		}
		woken = append(woken, h)
		concurrent.Wake(h.news.turn)
		return true
	})
	o.inTurn = append(o.inTurn, woken...)
	return len(woken) > 0
}

// giveAllTurns is for the end of a lease. The more neighbours a node has, the fewer leases it gets, so these messages do
// not grow with the swarm either.
func (o *offers) giveAllTurns() { o.giveTurns(math.MaxInt) }

// hasNewsFor reports whether the node has a piece that a neighbour neither has nor has heard of. A neighbour that has not
// used its last turn gets no further one. The caller holds o.mu.
func (o *offers) hasNewsFor(h *offer) bool {
	if len(h.news.turn) > 0 {
		return false
	}
	missing, has := o.missing.Words(), h.has.Words()
	for k, untold := range h.untold.Words() {
		if untold&^missing[k]&^has[k] != 0 {
			return true
		}
	}
	return false
}

// takeNews returns the node's pieces of which a neighbour has not heard. isOver means that both have all pieces.
func (o *offers) takeNews(conn *newsConn) (pieces *bitset.BitSet, isOver bool) {
	o.lock()
	defer o.mu.Unlock()
	h := o.byPeer[conn]
	pieces = h.untold.Difference(o.missing)
	h.untold.InPlaceIntersection(o.missing)
	return pieces, o.missing.None() && h.count == len(o.holders)
}

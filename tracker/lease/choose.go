package lease

import (
	"cmp"
	"slices"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// Want is how many leases a node can begin. The two kinds are counted separately: a mirror that stalls must not keep a
// node from fetching what other zones have.
type Want struct {
	Mirror  int // from the mirror
	Imports int // from other zones
}

// count returns the count for one kind of lease.
func (w *Want) count(imports bool) *int {
	if imports {
		return &w.Imports
	}
	return &w.Mirror
}

// LeasePieces leases pieces to a node. `want` limits their number. If the node gets fewer, `retry` is the time after which
// it should ask again. The node gets, in this order:
//
//  1. Stuck pieces: peers claim to have them, but do not send them. One node at a time leases such a piece. Of the limits
//     in limits.go, only node.maxOpen applies, because the node can get the piece in no other way.
//  2. The lowest pieces that no node of its zone has or leases. If another zone is fetching a piece from the mirror, the
//     node imports it later instead. Config limits how many of these pieces a node gets.
//  3. Pieces whose only holders in its zone are silent: they send this node nothing.
//  4. At the end, pieces that a slow node has leased. Up to 1 % of the pieces (at least one) are leased a second time
//     early, all others only after half a minute or more. So a node that hangs does not stop the others forever.
//
// A piece comes from a node in another zone if one has it and is not silent, else from the mirror.
// An unknown node gets nothing, and should report itself and ask again at once.
func (t *Table) LeasePieces(name string, want Want, now time.Time) (leases []wire.Lease, retry time.Duration) {
	n := t.nodes[name]
	if n == nil || want.Mirror <= 0 && want.Imports <= 0 {
		return nil, 0
	}
	if n.held == t.pieces {
		return nil, t.cfg.IdleInterval
	}
	if now.Before(t.pausedUntil) {
		return nil, t.pausedUntil.Sub(now)
	}
	z := n.zone
	for want.Mirror > 0 || want.Imports > 0 {
		p, k, wait := z.choosePiece(n, want, now)
		if wait > 0 {
			return leases, wait
		}
		holder := t.chooseHolder(n, p)
		left := want.count(holder != nil)
		if *left <= 0 { // n wants no further lease of this kind
			return leases, t.cfg.Interval
		}
		*left--
		l := wire.Lease{Piece: p}
		if k == first {
			l.More = z.extendRun(n, p, holder)
		} else if k == rescue && holder == nil {
			l.More = z.extendRescue(n, p)
		}
		z.openLease(n, p, l.More, k, holder, now)
		for i := range l.More + 1 {
			z.recordLease(n, p+i, k, holder, now)
		}
		if holder != nil {
			l.From = holder.name
		}
		leases = append(leases, l)
	}
	return leases, 0
}

// canImport reports whether another zone that n can reach has piece p.
func (t *Table) canImport(n *node, p int) bool {
	return !n.onlyOwnZone && t.holders[p] > n.zone.holders[p]
}

// chooseHolder returns the node in another zone from which n should fetch piece p, or nil for the mirror.
func (t *Table) chooseHolder(n *node, p int) *node {
	if !t.canImport(n, p) {
		return nil
	}
	var best *node
	for _, o := range t.nodes {
		if o.zone == n.zone || !o.have.has(p) || best != nil && !isBetterHolder(o, best) || slices.Contains(n.silent, o.name) {
			continue
		}
		best = o
	}
	return best
}

// isBetterHolder reports whether a sends fewer pieces to other zones than b. If the numbers are equal, the faster node is
// better, and then the one that was chosen less recently.
func isBetterHolder(a, b *node) bool {
	return cmp.Or(
		cmp.Compare(a.exports, b.exports), cmp.Compare(a.exportTime, b.exportTime),
		cmp.Compare(a.lastExport, b.lastExport), cmp.Compare(a.name, b.name),
	) < 0
}

// choosePiece returns the next piece for n and the reason for the lease, or how long n has to wait. LeasePieces explains
// the order.
func (z *zone) choosePiece(n *node, want Want, now time.Time) (p int, k kind, wait time.Duration) {
	if len(n.open) >= n.maxOpen() {
		return 0, 0, z.retryTime()
	}
	if p := z.findStuck(n, now); p >= 0 && *want.count(z.table.canImport(n, p)) > 0 {
		return p, rescue, 0
	}
	p, fetchedElsewhere := z.findFree(n, want)
	if p >= 0 {
		p, wait = z.chooseFree(n, p, want, now)
		return p, first, wait
	}
	if want.Mirror <= 0 {
		return 0, 0, z.cfg.Interval // n asks again when one of its fetches ends
	}
	if p := z.findAtSilent(n); p >= 0 {
		return p, rescue, 0
	}
	p, wait = z.findSlow(n, fetchedElsewhere, now)
	if wait == 0 {
		return p, repeat, 0
	}
	// At the end, all nodes wait for the same lease. None of them is told to ask sooner than after retryTime.
	return 0, 0, max(wait, z.retryTime())
}

// findFree returns the lowest free piece that n can fetch in one of the ways that it wants, or -1. It skips pieces that
// another zone is fetching from the mirror. fetchedElsewhere reports whether it skipped such a piece.
func (z *zone) findFree(n *node, want Want) (p int, fetchedElsewhere bool) {
	t := z.table
	p = z.free.next(z.cursor)
	if p < 0 {
		z.cursor = t.pieces
		return -1, false
	}
	z.cursor = p
	for w := p / 64; w < len(z.free); w++ {
		imports := t.held[w]
		if n.onlyOwnZone {
			imports = 0
		}
		var candidates uint64
		if want.Mirror > 0 {
			candidates |= z.free[w] &^ imports
		}
		if want.Imports > 0 {
			candidates |= z.free[w] & imports
		}
		for candidates != 0 {
			p := w*64 + takeFirst(&candidates)
			switch {
			case n.open[p] != nil: // its lease has lapsed
			case t.holders[p] == 0 && t.mirrorLeases[p] > 0:
				fetchedElsewhere = true
			default:
				return p, fetchedElsewhere
			}
		}
	}
	return -1, fetchedElsewhere
}

// chooseFree returns `p`, the lowest free piece, or how long n has to wait for it. If n has to wait for the mirror, it
// gets a piece from another zone instead, if possible.
func (z *zone) chooseFree(n *node, p int, want Want, now time.Time) (int, time.Duration) {
	wait := z.waitForTurn(n, p, now)
	if wait > 0 && !z.table.canImport(n, p) {
		if other, _ := z.findFree(n, Want{Imports: want.Imports}); other >= 0 && z.waitForTurn(n, other, now) == 0 {
			return other, 0
		}
	}
	return p, wait
}

// recordLease counts a new lease.
func (z *zone) recordLease(n *node, p int, k kind, holder *node, now time.Time) {
	counts := z.counts
	switch {
	case k == rescue:
		counts.Rescues++
		z.rescues[p] = now.Add(hangTime(z.times.get()))
		return
	case k == repeat:
		counts.Repeated++
		z.repeats[p] = now
	case holder != nil:
		counts.Imports++
	default:
		counts.First++
	}
	n.tooLateSince = time.Time{}
}

// retryTime returns how soon a node that waits for other nodes should ask again: after half of the usual fetch time, later
// in large swarms, but at the latest after one interval.
func (z *zone) retryTime() time.Duration {
	wait := max(minRetry, z.times.get()/2) + time.Duration(len(z.table.nodes))*perNode
	return min(wait, z.cfg.Interval)
}

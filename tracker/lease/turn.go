package lease

import "time"

// This file decides whether a node may lease a further piece now, or has to wait for its turn.

// waitForTurn returns how long n has to wait before it may lease the free piece p, or 0.
func (z *zone) waitForTurn(n *node, p int, now time.Time) time.Duration {
	imports := z.table.canImport(n, p)
	open := z.mirrorLeases
	if imports {
		open = z.importLeases
	}
	if open < z.cfg.BusyLeases && !z.isSlow(n) {
		return 0
	}
	if n.openLeases(imports) > 0 {
		return z.cfg.Interval // n asks again when its fetch ends
	}
	return z.waitForSpread(n, now)
}

// waitForSpread returns how long n has to wait because too many pieces that it fetched have not spread to other nodes. A
// node never waits if no other one is downloading, and only a laggard waits for laggards.
func (z *zone) waitForSpread(n *node, now time.Time) time.Duration {
	others := z.incompleteOthers(n)
	if !z.isLaggard(n) {
		others -= z.laggards
	}
	if others <= 0 {
		n.unspread = n.unspread[:0]
		return 0
	}
	kept := n.unspread[:0]
	for _, f := range n.unspread {
		holders := int(z.holders[f.piece]) - z.complete - 1
		// If n has lost the piece, it cannot spread it.
		if n.have.has(f.piece) && now.Before(f.until) && !hasSpread(holders, min(f.others, others)) {
			kept = append(kept, f)
		}
	}
	n.unspread = kept
	if len(kept) < z.maxUnspread(n, now) {
		return 0
	}
	wait := z.retryTime()
	for _, f := range kept {
		wait = min(wait, f.until.Sub(now))
	}
	return wait
}

// isLaggard reports whether n is far behind the leader, and slow also on its own leases. Then its own link or throttle
// holds it back, and not the uplinks of others. If they waited for it to take their pieces, it would set their pace.
func (z *zone) isLaggard(n *node) bool {
	l := z.leader
	return l != nil && n.held+maxBehind(z.table.pieces) < l.held && n.pieceTime > slowFactor*l.pieceTime
}

// countLaggards finds the leader of each zone, and counts its laggards.
func (t *Table) countLaggards() {
	for _, z := range t.zones {
		z.leader, z.laggards = nil, 0
	}
	for _, n := range t.nodes {
		l := n.zone.leader
		if n.held < t.pieces && n.pieceTime > 0 && (l == nil || n.held > l.held || n.held == l.held && n.name < l.name) {
			n.zone.leader = n
		}
	}
	for _, n := range t.nodes {
		if n.zone.isLaggard(n) {
			n.zone.laggards++
		}
	}
}

// maxUnspread returns how many unspread pieces n may have. For a slow node, the limit is divided by its slowness: with a
// limit of 6, a node that needs three times the usual time may have 2. The limit is 0 if another piece would come too
// late.
func (z *zone) maxUnspread(n *node, now time.Time) int {
	limit := z.cfg.maxUnspread(n.fetchTime)
	switch {
	case !z.isSlow(n):
		return limit
	case z.isTooLate(n, now):
		return 0
	}
	return max(1, int(float64(limit)/n.slowness))
}

// isSlow reports whether n takes much longer for a piece than the others. A node that lacked many pieces when it joined is
// not slow: its link is busy with what it gets from peers at the same time.
func (z *zone) isSlow(n *node) bool {
	return n.slowness > slowFactor && n.missed <= maxMissed(z.table.pieces, z.nodes)
}

// isTooLate reports whether all other nodes would have to wait for a piece that the slow node n leases now. It returns true
// only for a limited time, because the nodes that are fetching the rest may hang.
func (z *zone) isTooLate(n *node, now time.Time) bool {
	fetching := z.fetching - len(n.open)
	if !comesTooLate(n.slowness, z.table.pieces-z.held-fetching, fetching) {
		return false
	}
	if n.tooLateSince.IsZero() {
		n.tooLateSince = now
	}
	return now.Sub(n.tooLateSince) <= patience(n.fetchTime)
}

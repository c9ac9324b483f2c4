package lease

import (
	"slices"
	"time"
)

// This file finds pieces that have to be leased again, although a node already has or leases them.

// behindRuns is how many runs of pieces a node has to lack to be behind its zone.
const behindRuns = 4

// findStuck returns a stuck piece of n that no other node is fetching again, or -1.
func (z *zone) findStuck(n *node, now time.Time) int {
	for _, p := range n.stuck {
		if n.have.has(p) || n.open[p] != nil || z.holders[p] == 0 {
			continue
		}
		until, rescued := z.rescues[p]
		switch {
		case now.Before(until):
		case z.leases[p] > 0 && !rescued:
			// A node is still fetching the piece on an earlier lease. Wait for that first.
			z.rescues[p] = now.Add(hangTime(z.times.get()))
		default:
			return p
		}
	}
	return -1
}

// findAtSilent returns the lowest piece that n lacks and that only silent nodes have, or -1. It skips pieces that a node is
// fetching or has just fetched: n may not be connected to that node yet.
func (z *zone) findAtSilent(n *node) int {
	silent := z.silentFor(n)
	if len(silent) == 0 || z.isBehind(n, silent) {
		return -1
	}
	for w := range n.have {
		var candidates uint64
		for _, d := range silent {
			candidates |= d.have[w]
		}
		for candidates &^= n.have[w]; candidates != 0; {
			p := w*64 + takeFirst(&candidates)
			if z.leases[p] == 0 && z.onlyAmong(p, silent) && !z.justFetched(p) {
				return p
			}
		}
	}
	return -1
}

// isBehind reports whether n still lacks many pieces that it can get from nodes that are not silent. Such a node has
// joined late or has a full link. Healthy nodes are silent only because it has not asked them yet.
func (z *zone) isBehind(n *node, silent []*node) bool {
	left := behindRuns * max(n.run, 1)
	for w := range n.have {
		for lacks := ^n.have[w]; lacks != 0 && left > 0; {
			if p := w*64 + takeFirst(&lacks); p < z.table.pieces && !z.onlyAmong(p, silent) {
				left--
			}
		}
	}
	return left == 0
}

// silentFor returns the other nodes of the zone that send n nothing.
func (z *zone) silentFor(n *node) (silent []*node) {
	for _, name := range n.silent {
		if d := z.table.nodes[name]; d != nil && d != n && d.zone == z {
			silent = append(silent, d)
		}
	}
	return silent
}

// onlyAmong reports whether all nodes of the zone that have piece p are among nodes.
func (z *zone) onlyAmong(p int, nodes []*node) bool {
	if int(z.holders[p]) > len(nodes) {
		return false
	}
	var among int32
	for _, d := range nodes {
		if d.have.has(p) {
			among++
		}
	}
	return among == z.holders[p]
}

// justFetched reports whether a node of the zone has recently fetched piece p on a lease.
func (z *zone) justFetched(p int) bool {
	return slices.ContainsFunc(z.completions, func(c completion) bool { return c.piece == p })
}

// findSlow returns a piece that a slow node has leased, and that n may lease too. If there is none, it returns the time
// after which there may be one.
//
// A lease from the mirror reserves the piece in all zones, so n also looks at the leases of other zones.
// fetchedElsewhere means that another zone is fetching a piece from the mirror that this zone can import later. In that
// case, this zone will soon have new pieces to lease, and n does not repeat the leases of its own zone yet. A large
// swarm does not wait for that: two zones that have each lost a node would wait for each other.
func (z *zone) findSlow(n *node, fetchedElsewhere bool, now time.Time) (p int, wait time.Duration) {
	wait = z.cfg.Interval
	if fetchedElsewhere {
		wait = z.retryTime()
	}
	for _, o := range z.table.zones {
		if fetchedElsewhere && o == z && len(z.table.nodes) < largeSwarm {
			continue
		}
		p, w := z.findSlowIn(o, n, now)
		if w == 0 {
			return p, 0
		}
		wait = min(wait, w)
	}
	return 0, wait
}

// findSlowIn is findSlow for the leases of zone o.
func (z *zone) findSlowIn(o *zone, n *node, now time.Time) (p int, wait time.Duration) {
	wait = z.cfg.Interval
	least := minRepeatAge + z.cfg.Slack
	if len(z.table.nodes) >= largeSwarm {
		least /= 4
	}
	for e := o.open.Front(); e != nil; e = e.Next() { // the oldest lease first
		l := e.Value.(*lease)
		age := now.Sub(l.given)
		if age <= least {
			return 0, min(wait, least-age+time.Millisecond) // all others are younger
		}
		if !z.needs(n, l) {
			continue
		}
		usual := o.usualTime(l)
		if due := repeatAge(usual, least, o == z); age <= due {
			wait = min(wait, due-age+time.Millisecond)
			continue
		}
		last, repeated := z.repeats[l.piece]
		if repeated {
			age = now.Sub(last)
		}
		if mayRepeat(age, hangTime(usual), repeated, len(z.repeats), maxRepeats(z.table.pieces)) {
			return l.piece, 0
		}
	}
	return 0, wait
}

// needs reports whether n would benefit from a second lease of l's piece. It would not if a node of the zone already
// has the piece. If l belongs to another zone, there are two more conditions: l must be from the mirror, because n
// could import the piece otherwise, and no node of this zone may be fetching the piece.
func (z *zone) needs(n *node, l *lease) bool {
	if z.holders[l.piece] > 0 || n.open[l.piece] != nil {
		return false
	}
	return l.node.zone == z || l.holder == nil && z.leases[l.piece] == 0
}

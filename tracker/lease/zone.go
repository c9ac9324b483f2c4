package lease

import (
	"container/list"
	"slices"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// zone is the part of a Table whose nodes exchange pieces by themselves.
type zone struct {
	table    *Table
	cfg      *Config           // of the table
	counts   *wire.SwarmCounts // of the table
	name     string
	nodes    int
	complete int     // nodes that have all pieces
	held     int     // pieces that at least one node has
	holders  []int32 // for each piece, how many nodes have it
	leases   []int32 // for each piece, how many open leases have not lapsed
	free     set     // pieces that no node has or leases
	cursor   int     // no piece below it is free
	open     *list.List

	// Open leases that have not lapsed, from the mirror and from other zones. fetching counts the pieces of both.
	mirrorLeases, importLeases, fetching int

	times       fetchTimes   // of all leases
	importTimes fetchTimes   // of leases from other zones
	completions []completion // the latest ones, oldest first; older ones are in the frontier
	frontier    frontier
	rescues     map[int]time.Time // pieces that were leased as a rescue, and when another node may rescue them
	repeats     map[int]time.Time // pieces that were leased a second time, and when that last happened

	// These are set by Expire.
	leader   *node // has the most pieces among the nodes that lack some; may be nil
	laggards int   // see isLaggard
}

func newZone(t *Table, name string) *zone {
	z := &zone{
		table:   t,
		cfg:     &t.cfg,
		counts:  &t.counts,
		name:    name,
		holders: make([]int32, t.pieces),
		leases:  make([]int32, t.pieces),
		free:    newSet(t.pieces),
		open:    list.New(),
		rescues: map[int]time.Time{},
		repeats: map[int]time.Time{},
	}
	for p := range t.pieces {
		z.free.add(p)
	}
	return z
}

// openLease gives n a lease of piece p. holder is a node in another zone, or nil for the mirror. The lease also has
// the `more` pieces after p.
func (z *zone) openLease(n *node, p, more int, k kind, holder *node, now time.Time) {
	t := z.table
	for i := range more + 1 {
		t.leaseCount++
		l := &lease{
			node: n, piece: p + i, length: more + 1, leads: i < more, kind: k, holder: holder,
			number: t.leaseCount, given: now, reported: now,
		}
		l.elem = z.open.PushBack(l)
		n.open[l.piece] = l
		if holder != nil {
			holder.exports++
			holder.lastExport = l.number
		}
		z.countLease(l, 1)
	}
}

// countLease updates how many leases reserve the piece of l. `by` is 1 for a new lease, and -1 for one that has ended or
// lapsed. A lease from the mirror reserves the piece in all zones, an import only in its own zone.
func (z *zone) countLease(l *lease, by int32) {
	z.leases[l.piece] += by
	z.fetching += int(by)
	if l.holder == nil {
		z.table.mirrorLeases[l.piece] += by
	}
	switch {
	case l.leads:
	case l.holder == nil:
		z.mirrorLeases += int(by)
	default:
		z.importLeases += int(by)
	}
	z.updateFree(l.piece)
}

// updateFree updates whether piece p is free.
func (z *zone) updateFree(p int) {
	if z.holders[p] > 0 || z.leases[p] > 0 {
		z.free.remove(p)
		return
	}
	z.free.add(p)
	z.cursor = min(z.cursor, p)
}

// closeLease removes a lease.
func (z *zone) closeLease(l *lease) {
	z.open.Remove(l.elem)
	delete(l.node.open, l.piece)
	if l.holder != nil {
		l.holder.exports--
	}
	if !l.lapsed {
		z.countLease(l, -1)
	}
}

// completeLease ends a lease whose piece the node now has.
func (z *zone) completeLease(l *lease, now time.Time) {
	n, took := l.node, now.Sub(l.given)
	if l.kind != adopted && !l.leads { // an adopted lease began at an unknown time
		z.measure(l, took)
	}
	z.closeLease(l)
	until := now.Add(patience(took))
	if !l.leads {
		n.unspread = append(n.unspread, fetched{l.piece, z.incompleteOthers(n), until})
	}
	z.completions = append(z.completions, completion{l.piece, l.number, now, l.holder != nil})
	if l.kind == rescue {
		z.rescues[l.piece] = until // other nodes that lack the piece can get it from n now
	}
}

// measure records how long a fetch took, for the zone and for the node.
func (z *zone) measure(l *lease, took time.Duration) {
	perPiece := took / time.Duration(l.length)
	z.times.add(took)
	if l.holder == nil {
		z.table.mirrorTimes.add(took)
	} else {
		z.importTimes.add(took)
		l.holder.exportTime = perPiece
	}
	n := l.node
	slowness := took.Seconds() / max(time.Millisecond, z.usualTime(l)).Seconds()
	if n.fetchTime == 0 {
		n.fetchTime, n.pieceTime, n.slowness = took, perPiece, slowness
	}
	n.slowness += (slowness - n.slowness) / 4
	n.fetchTime += (took - n.fetchTime) / 4
	n.pieceTime += (perPiece - n.pieceTime) / 4
}

// dropLease ends a lease whose piece the node does not have.
func (z *zone) dropLease(l *lease) {
	z.closeLease(l)
	if l.kind == rescue {
		delete(z.rescues, l.piece)
	}
}

// updateLeases compares the leases of n with the open leases in its report. It adopts unknown ones, and drops those that n
// has not reported for crossingTime.
func (z *zone) updateLeases(n *node, reported []int, now time.Time) {
	for _, p := range reported {
		switch {
		case !z.table.valid(p) || n.have.has(p):
		case n.open[p] != nil:
			n.open[p].reported = now
		case len(n.open) < n.maxOpen():
			z.openLease(n, p, 0, adopted, nil, now)
			z.counts.Adopted++
		}
	}
	var dropped []*lease
	for _, l := range n.open {
		if now.Sub(l.reported) > z.cfg.crossingTime() {
			dropped = append(dropped, l)
		}
	}
	for _, l := range dropped {
		z.counts.Dropped++
		z.dropLease(l)
	}
}

// lapseOvertaken lets other nodes lease a piece if the mirror has sent later pieces for a while, but not this one. While
// the mirror stalls, it sends nothing, and no lease lapses. Only leases from the mirror lapse here: imports come from
// different nodes, so they can arrive out of order.
func (z *zone) lapseOvertaken(now time.Time) {
	stuckAfter := patience(z.table.mirrorTimes.get()) + z.cfg.Slack
	old := 0
	for ; old < len(z.completions) && now.Sub(z.completions[old].at) > stuckAfter; old++ {
		if !z.completions[old].imported {
			z.frontier.add(z.completions[old])
		}
	}
	z.completions = slices.Delete(z.completions, 0, old)
	for e := z.open.Front(); e != nil; e = e.Next() {
		l := e.Value.(*lease)
		if !l.lapsed && l.holder == nil && z.frontier.overtakes(l.piece, l.number) {
			l.lapsed = true
			z.countLease(l, -1)
			z.counts.Lapsed++
		}
	}
}

// usualTime returns the median time of leases like l: from the mirror, or from other zones.
func (z *zone) usualTime(l *lease) time.Duration {
	if l.holder == nil {
		return z.table.mirrorTimes.get()
	}
	return z.importTimes.get()
}

// incompleteOthers returns how many nodes of the zone, other than n, lack pieces.
func (z *zone) incompleteOthers(n *node) int {
	others := z.nodes - z.complete
	if n.held < z.table.pieces {
		others--
	}
	return others
}

// Package lease decides which node of a swarm fetches which piece, and from where.
//
// Nodes in the same zone exchange pieces by themselves. Each piece that a zone lacks is fetched by one of its nodes: from
// the mirror if no zone has it, else from a node in another zone. The right to fetch the piece is a lease. The tracker
// keeps one Table for each swarm. The tracker passes on what nodes report (Update), leases pieces to them
// (LeasePieces), and removes lost nodes (Expire).
//
// Example: nodes a1 and a2 are in zone a, node b1 is in zone b, and nobody has a piece.
//
//	a1 asks for 2 pieces    0 and 1 from the mirror
//	b1 asks for 1 piece     2 from the mirror, because zone a is fetching 0 and 1
//	a1 reports 0 and 1      a2 gets them from a1 by BitTorrent, without a lease
//	b1 asks for 1 piece     0 from a1
//
// The package guarantees:
//
//   - The mirror sends each piece once, and each piece enters a zone once. Exceptions are counted and limited: see
//     LeasePieces.
//   - A node leases no more than it can pass on while the mirror is busy, because it would delay
//     all others. A slow zone does not delay other zones.
//   - A piece is leased again if its node drops the lease, dies, hangs or lies, as long as a live node asks for pieces.
//
// A Table has no goroutines, locks or clock. The caller serializes the calls, and passes times that never decrease.
//
// A fast node leases runs of consecutive pieces (run.go). Each of their pieces is reserved, repeated and ended on its own,
// but a run counts as one lease in all limits.
//
// How much a node leases is normally decided by the node: see swarm.MaxLeases. Config has the tracker's limits.
package lease

import (
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Table contains the leases of one swarm. New creates it.
type Table struct {
	cfg         Config
	pieces      int
	pausedUntil time.Time // no leases before

	nodes        map[string]*node
	zones        []*zone    // zones with nodes, in the order in which their first nodes joined
	complete     int        // nodes that have all pieces
	holders      []int32    // for each piece, how many nodes have it
	held         set        // pieces that at least one node has
	mirrorLeases []int32    // for each piece, how many open leases from the mirror have not lapsed
	mirrorTimes  fetchTimes // of leases from the mirror
	leaseCount   uint64
	nextExpiry   time.Time
	scratch      set
	counts       wire.SwarmCounts
}

// New returns the Table of a swarm. It leases nothing before pausedUntil. Pass the zero time unless an earlier tracker
// may have given leases that are still open.
func New(pieces int, cfg Config, pausedUntil time.Time) *Table {
	return &Table{
		cfg:         cfg.withDefaults(),
		pieces:      pieces,
		pausedUntil: pausedUntil,
		nodes:       map[string]*node{},
		held:        newSet(pieces),
		scratch:     newSet(pieces),
	}
}

// PauseUntil changes the time before which the Table leases nothing. Existing leases stay open.
func (t *Table) PauseUntil(at time.Time) { t.pausedUntil = at }

// Counts returns the counts of the swarm.
func (t *Table) Counts() wire.SwarmCounts {
	c := t.counts
	c.Pieces, c.Nodes, c.Complete = t.pieces, len(t.nodes), t.complete
	var usual time.Duration
	for _, z := range t.zones {
		c.Leased += z.open.Len()
		usual = max(usual, z.times.get())
	}
	c.FetchMS = float64(usual) / float64(time.Millisecond)
	return c
}

// IsComplete reports whether the node is live and has all pieces.
func (t *Table) IsComplete(name string) bool {
	n := t.nodes[name]
	return n != nil && n.held == t.pieces
}

// Report is what a node says about itself. The fields are explained at wire.Announce. The Table ignores invalid pieces in
// Open and Stuck.
type Report struct {
	Zone  string
	Have  bitmap.Bitmap
	Open  []int
	Stuck []int
	// Doubts are the silent holders: nodes that send this node nothing. It may lease a piece that
	// only they have, and never imports from them. Other nodes are not affected, so a liar can
	// exclude nobody.
	Doubts      []string
	OnlyOwnZone bool

	Run, ImportRun int
}

// Update replaces what the Table knows about a node. A lease ends when its piece is in r.Have. A node that appears in
// another zone joins that zone as a new node. For a complete node that joins, now may be in the past.
func (t *Table) Update(name string, r Report, now time.Time) {
	n := t.nodes[name]
	if n != nil && n.zone.name != r.Zone {
		t.Remove(name)
		n = nil
	}
	joins := n == nil
	if joins {
		n = &node{name: name, zone: t.findZone(r.Zone), have: newSet(t.pieces), open: map[int]*lease{}, reportedAll: now}
		n.zone.nodes++
		t.nodes[name] = n
	}
	n.reported, n.run, n.importRun = now, r.Run, r.ImportRun
	t.updatePieces(n, r.Have, now)
	if joins {
		n.missed = n.zone.held - n.held
	}
	n.zone.updateLeases(n, r.Open, now)
	n.stuck = n.stuck[:0]
	for _, p := range r.Stuck {
		if t.valid(p) && !n.have.has(p) {
			n.stuck = append(n.stuck, p)
		}
	}
	n.silent = append(n.silent[:0], r.Doubts...)
	n.onlyOwnZone = r.OnlyOwnZone
}

// findZone returns the zone with this name. It creates the zone if necessary.
func (t *Table) findZone(name string) *zone {
	for _, z := range t.zones {
		if z.name == name {
			return z
		}
	}
	if len(t.zones) == 0 { // thousands of Tables may have no node, and need no counts
		t.holders, t.mirrorLeases = make([]int32, t.pieces), make([]int32, t.pieces)
	}
	z := newZone(t, name)
	t.zones = append(t.zones, z)
	return z
}

func (t *Table) valid(p int) bool { return p >= 0 && p < t.pieces }

// updatePieces replaces the pieces of n. New pieces count at once. Pieces that a report omits are kept for up to
// crossingTime. Otherwise, an old report that arrives late would free a piece that n has just fetched.
func (t *Table) updatePieces(n *node, have bitmap.Bitmap, now time.Time) {
	next := t.scratch
	next.load(have)
	switch {
	case next.contains(n.have):
		n.reportedAll = now
	case now.Sub(n.reportedAll) <= t.cfg.crossingTime():
		for w := range next {
			next[w] |= n.have[w]
		}
	default:
		n.reportedAll = now
	}
	wasComplete := n.held == t.pieces
	for w := range next {
		for changed := next[w] ^ n.have[w]; changed != 0; {
			p := w*64 + takeFirst(&changed)
			if next.has(p) {
				t.addPiece(n, p, now)
			} else {
				n.held--
				t.removePiece(n.zone, p)
			}
		}
	}
	t.scratch, n.have = n.have, next
	switch isComplete := n.held == t.pieces; {
	case isComplete && !wasComplete:
		t.complete++
		n.zone.complete++
	case wasComplete && !isComplete:
		t.complete--
		n.zone.complete--
	}
}

// addPiece records that n now has piece p, and ends n's lease of p.
func (t *Table) addPiece(n *node, p int, now time.Time) {
	z := n.zone
	n.held++
	t.holders[p]++
	z.holders[p]++
	if z.holders[p] == 1 {
		z.held++
	}
	if t.holders[p] == 1 {
		t.held.add(p)
		t.counts.Held++
	}
	if l := n.open[p]; l != nil {
		z.completeLease(l, now)
	}
	z.updateFree(p)
}

// removePiece records that a node of z no longer has piece p.
func (t *Table) removePiece(z *zone, p int) {
	t.holders[p]--
	z.holders[p]--
	if z.holders[p] == 0 {
		z.held--
	}
	if t.holders[p] == 0 {
		t.held.remove(p)
		t.counts.Held--
	}
	z.updateFree(p)
}

// Remove removes a node. Its leases end, and pieces that only this node had can be leased again.
func (t *Table) Remove(name string) {
	n := t.nodes[name]
	if n == nil {
		return
	}
	z := n.zone
	delete(t.nodes, name)
	z.nodes--
	if n.held == t.pieces {
		t.complete--
		z.complete--
	}
	for p := n.have.next(0); p >= 0; p = n.have.next(p + 1) {
		t.removePiece(z, p)
	}
	for _, l := range n.open {
		t.counts.Lost++
		z.dropLease(l)
	}
	if z.nodes == 0 {
		t.zones = slices.DeleteFunc(t.zones, func(o *zone) bool { return o == z })
	}
	if len(t.zones) == 0 {
		t.nodes, t.holders, t.mirrorLeases = map[string]*node{}, nil, nil
	}
}

// Expire removes nodes that have missed three reports, and returns their names. It also lets overtaken leases lapse. Call
// it before each Update and LeasePieces; it does nothing if the last call was a moment ago.
func (t *Table) Expire(now time.Time) (lost []string) {
	if now.Before(t.nextExpiry) {
		return nil
	}
	t.nextExpiry = now.Add(t.cfg.Interval / 5)
	for name, n := range t.nodes {
		if now.Sub(n.reported) > t.cfg.lostAfter(n.held == t.pieces) {
			lost = append(lost, name)
		}
	}
	slices.Sort(lost)
	for _, name := range lost {
		t.Remove(name)
	}
	t.countLaggards()
	for _, z := range t.zones {
		z.lapseOvertaken(now)
	}
	return lost
}

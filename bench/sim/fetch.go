package main

import (
	"slices"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/wire"
)

// openLease is a lease that a session is fetching.
type openLease struct {
	pieces []int // that have not arrived
	conn   *conn
	isRun  bool
}

// beginLease fetches leased pieces from another zone or from the mirror.
func (sim *simulation) beginLease(s *session, l wire.Lease, open *openLease) {
	from := sim.sessions[s.layer.mirror]
	if l.From != "" {
		if holder := s.layer.sessionOf(sim, sim.byName[l.From]); holder != nil && holder.has(l.Piece) {
			from = holder
		}
	}
	for _, p := range open.pieces {
		s.setLeased(p, true)
	}
	sim.requestLease(s, from, open)
}

// requestLease requests the pieces of a lease by HTTP. Two single pieces arrive side by side. A run waits for the one before
// it. Its connections are simulated as one, because no rate of a single connection is simulated.
func (sim *simulation) requestLease(s, from *session, open *openLease) {
	if from.id == s.layer.mirror {
		sim.fillMirror(s.layer)
	}
	i := slices.IndexFunc(s.httpConns, func(c *conn) bool {
		return c.sender == from.id && c.open && (open.isRun || c.pending() == 0)
	})
	if i < 0 {
		i, s.httpConns = len(s.httpConns), append(s.httpConns, sim.newConn(s.id, from.id))
		s.httpConns[i].isHTTP = true
	}
	open.conn = s.httpConns[i]
	for _, p := range open.pieces {
		for b := range s.layer.parts(open.conn) {
			open.conn.queue = append(open.conn.queue, request{piece: int32(p), block: uint8(b)})
		}
	}
	sim.addToRing(open.conn)
}

// receiveRange is called when a part of a piece has arrived from the mirror, or from another zone.
func (sim *simulation) receiveRange(c *conn, s *session, r request, n int64) {
	if s.left || !c.open {
		return
	}
	way := ranges.Mirror
	if c.sender != s.layer.mirror {
		way = ranges.Zones
		sim.received += n
		sim.imported += n
	}
	s.node.budget.Received(way, n, sim.clock())
	s.lastProgress = sim.now
	if int(r.block) < s.layer.parts(c)-1 {
		return
	}
	p := int(r.piece)
	if s.complete() || s.have.has(p) {
		sim.wasted += s.layer.length
	} else {
		sim.completePiece(s, p)
	}
	s.setLeased(p, false)
	co := &s.coordinator
	before := len(co.mirror) + len(co.imports)
	ends := func(l *openLease) bool {
		l.pieces = slices.DeleteFunc(l.pieces, func(i int) bool { return i == p })
		return len(l.pieces) == 0
	}
	co.mirror, co.imports = slices.DeleteFunc(co.mirror, ends), slices.DeleteFunc(co.imports, ends)
	if len(co.mirror)+len(co.imports) < before {
		co.ended = true
		sim.announce(s)
	}
}

// replaceImports lets s fetch from the mirror what a dead session was sending to it.
func (sim *simulation) replaceImports(s, dead *session) {
	for _, l := range s.coordinator.imports {
		if l.conn.sender == dead.id {
			l.conn.open = false
			sim.requestLease(s, sim.sessions[s.layer.mirror], l)
		}
	}
}

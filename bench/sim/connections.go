package main

import (
	"slices"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/peer/swarm"
)

// request is the request for a block.
type request struct {
	piece int32
	block uint8
}

// conn is one direction of a connection: the receiver requests blocks from the sender.
type conn struct {
	id, receiver, sender int32
	isHTTP               bool // HTTP requests, not BitTorrent
	open                 bool
	ready                bool // in the ring of the sender's host
	queue                []request
	inFlight             int           // blocks that were sent and have not arrived
	added                int           // requests that the last update added: peakRequests in the library
	window               *swarm.Window // nil for HTTP
	rate                 ranges.Meter
	activity             swarm.Activity
}

func (c *conn) pending() int { return len(c.queue) + c.inFlight }

// peerLink is a connection between two peers, as one of them sees it.
type peerLink struct {
	out  *conn // what this peer requests
	in   *conn // what the other peer requests
	peer *session
}

func (sim *simulation) newConn(receiver, sender int32) *conn {
	c := &conn{id: int32(len(sim.conns)), receiver: receiver, sender: sender, open: true, activity: swarm.NewActivity(sim.clock())}
	sim.conns = append(sim.conns, c)
	return c
}

// connect connects two nodes, unless one of them is dead, has too many connections, or is connected to the other already. Both
// learn at once which pieces the other one has.
func (sim *simulation) connect(a, b *session) {
	if a.left || b.left || len(a.links) >= maxConns || len(b.links) >= maxConns || a.complete() && b.complete() {
		return
	}
	for _, l := range a.links {
		if l.peer == b {
			return
		}
	}
	x, y := sim.newConn(a.id, b.id), sim.newConn(b.id, a.id)
	x.window, y.window = swarm.NewWindow(maxRequests), swarm.NewWindow(maxRequests)
	a.links, b.links = append(a.links, peerLink{x, y, b}), append(b.links, peerLink{y, x, a})
	sim.receiveBitfield(x)
	sim.receiveBitfield(y)
}

// receiveBitfield tells the receiver of c which pieces the sender has.
func (sim *simulation) receiveBitfield(c *conn) {
	s, peer := sim.sessions[c.receiver], sim.sessions[c.sender]
	if s.complete() {
		return
	}
	for p := range peer.announced.all() {
		s.states[p].avail++
		sim.wantOffered(s, p)
	}
	sim.requestBlocks(c)
}

// announcePiece tells all peers that s has piece p.
func (sim *simulation) announcePiece(s *session, p int) {
	if s.left {
		return
	}
	s.announced.add(p)
	for _, l := range s.links {
		if l.peer.complete() {
			continue
		}
		x := &l.peer.states[p]
		x.avail++
		if x.flags&isHeld != 0 {
			continue
		}
		sim.wantOffered(l.peer, p)
		if x.flags&isRequested != 0 {
			l.in.added = 0 // an update that finds no free request
			continue
		}
		sim.requestBlocks(l.in)
	}
}

// wantOffered wants piece p if it makes sense, like Session.requestOffered in package swarm.
func (sim *simulation) wantOffered(s *session, p int) {
	if s.states[p].flags&(isHeld|isLeased|isWanted) == 0 {
		s.addWanted(p)
		s.wantedAt[p] = sim.now
		delete(s.orphans, p)
	}
}

// receiveBlock is called when a block has arrived on c.
func (sim *simulation) receiveBlock(c *conn, r request) {
	c.inFlight--
	s, p := sim.sessions[c.receiver], int(r.piece)
	if s.id == s.layer.mirror {
		sim.mirrorReceived(s.layer, p)
		return
	}
	n := sim.blockBytes(c, r)
	if c.window != nil {
		c.window.EndRequest(sim.clock())
	}
	if c.isHTTP {
		sim.receiveRange(c, s, r, n)
		return
	}
	if !c.open {
		sim.cancelRequest(s, r) // the sender died while the block was on its way
		sim.requestOnIdleConns(s)
		return
	}
	if s.complete() || s.have.has(p) {
		sim.wasted += n
		return
	}
	sim.received += n
	s.lastProgress = sim.now
	c.activity.AddBlock(sim.clock())
	c.rate.Add(n, sim.clock())
	s.node.budget.Received(ranges.Neighbours, n, sim.clock())
	whole := true
	if s.blocks != nil {
		s.blocks[p].got |= 1 << r.block
		whole = s.blocks[p].got == s.layer.allBlocks()
	}
	if whole {
		sim.completePiece(s, p)
	}
	if whole && sim.usesRanges(s) {
		sim.continueRanges(s, c)
	} else if c.pending() == 0 {
		sim.requestBlocks(c)
	}
}

// completePiece gives s the piece p.
func (sim *simulation) completePiece(s *session, p int) {
	s.addHeld(p)
	s.addRequested(p)
	s.missing--
	s.lastProgress = sim.now
	if s.wanted.has(p) {
		s.removeWanted(p)
		s.lastRequested = max(s.lastRequested, s.requestedAt[p])
	}
	delete(s.orphans, p)
	at := sim.now + sim.cfg.Latency + sim.cpuDelay(s.node.host)
	if !s.node.budget.IsSlow() && s.states[p].flags&isLeased == 0 { // the end of a lease tells all neighbours
		at += sim.newsDelay(s)
	}
	sim.schedule(at, event{kind: pieceAnnounced, a: s.id, b: int32(p)})
	if s.complete() {
		sim.finishLayer(s)
	}
}

// cancelRequest lets the session request a block again that will not arrive.
func (sim *simulation) cancelRequest(s *session, r request) {
	if s.complete() || s.have.has(int(r.piece)) {
		return
	}
	s.removeRequested(int(r.piece))
	if s.blocks != nil {
		s.blocks[r.piece].asked &^= 1 << r.block
	}
}

// closeAll closes the connections of a dead session. Its peers then request the missing blocks from others.
func (sim *simulation) closeAll(dead *session) {
	dead.left = true
	for _, l := range slices.Clone(dead.links) {
		sim.disconnect(dead, l)
		o := l.peer
		if o.complete() {
			continue
		}
		for p := range dead.announced.all() {
			o.states[p].avail--
			if o.states[p].avail == 0 && o.wanted.has(p) && !o.have.has(p) {
				o.removeWanted(p)
				if _, known := o.orphans[p]; !known {
					o.orphans[p] = sim.now
				}
			}
		}
		for _, r := range l.in.queue {
			sim.cancelRequest(o, r)
		}
		l.in.queue = nil
		sim.requestOnIdleConns(o)
	}
	for _, c := range dead.httpConns {
		c.open = false
	}
	for _, id := range dead.layer.sessions {
		if s := sim.sessions[id]; !s.left && !s.complete() && s.node.zone != dead.node.zone {
			sim.replaceImports(s, dead)
		}
	}
}

// disconnect closes both directions of a connection.
func (sim *simulation) disconnect(s *session, l peerLink) {
	l.out.open, l.in.open = false, false
	s.links = slices.DeleteFunc(s.links, func(o peerLink) bool { return o.out == l.out })
	l.peer.links = slices.DeleteFunc(l.peer.links, func(o peerLink) bool { return o.in == l.out })
}

// closeCompletePeers closes the connections between s, which has all pieces, and other sessions that do, so that others can
// connect.
func (sim *simulation) closeCompletePeers(s *session) {
	for _, l := range slices.Clone(s.links) {
		if l.peer.complete() {
			sim.disconnect(s, l)
		}
	}
}

package main

import (
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/peer/swarm"
)

// layer is a blob and its swarm.
type layer struct {
	size         int64
	pieces       int
	length       int64 // of a piece
	blocks       int   // into which peers divide a piece
	mirrorBlocks int   // into which the mirror divides a piece
	path         string
	mirror       int32 // session of the mirror
	fill         int32 // connection from the registry to the mirror
	filled       int   // number of pieces that the mirror has
	parked       []int32
	sessions     []int32
	done         []moment // when each node had all pieces, sorted
}

// allBlocks returns the bits of all blocks of a piece, as in progress.
func (l *layer) allBlocks() uint64 { return ^uint64(0) >> (64 - l.blocks) }

// parts returns into how many parts the sender of c divides a piece.
func (l *layer) parts(c *conn) int {
	if c.sender == l.mirror {
		return l.mirrorBlocks
	}
	return l.blocks
}

func (sim *simulation) newLayer(i int) *layer {
	size := sim.cfg.LayerBytes
	l := &layer{size: size, pieces: model.NumPieces(size), length: model.PieceLength(size), path: announcePath(i), fill: -1}
	l.mirrorBlocks = int(l.length / swarm.BlockSize)
	l.blocks = l.mirrorBlocks
	if sim.cfg.Coarse {
		l.blocks = 1
	}
	from, to := sim.newMirrorSession(sim.registry, l), sim.newMirrorSession(sim.mirror, l)
	l.mirror = to.id
	c := sim.newConn(to.id, from.id)
	c.isHTTP = true
	l.fill = c.id
	return l
}

// newMirrorSession returns a session that has all pieces, and does not use the tracker.
func (sim *simulation) newMirrorSession(n *node, l *layer) *session {
	s := &session{id: int32(len(sim.sessions)), node: n, layer: l}
	sim.sessions = append(sim.sessions, s)
	return s
}

// fillMirror lets the mirror read the layer from the registry, once.
func (sim *simulation) fillMirror(l *layer) {
	c := sim.conns[l.fill]
	if c.pending() > 0 || l.filled > 0 {
		return
	}
	for p := range l.pieces {
		c.queue = append(c.queue, request{piece: int32(p)})
	}
	sim.addToRing(c)
}

// mirrorReceived is called when the mirror has piece p, and all before it.
func (sim *simulation) mirrorReceived(l *layer, p int) {
	l.filled = p + 1
	parked := l.parked
	l.parked = nil
	for _, id := range parked {
		sim.addToRing(sim.conns[id])
	}
}

// blockBytes returns the size of a block. The blocks of the last piece are smaller.
func (sim *simulation) blockBytes(c *conn, r request) int64 {
	s := sim.sessions[c.receiver]
	l := s.layer
	n := min(l.length, l.size-int64(r.piece)*l.length)
	if s.id == l.mirror {
		return n
	}
	return n / int64(l.parts(c))
}

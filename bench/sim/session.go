package main

import ()

// session is the participation of a node in the swarm of a layer. It simulates swarm.Session, and the torrent in the library.
type session struct {
	id            int32
	node          *node
	layer         *layer
	have          set
	announced     set // pieces that the peers know about
	requested     set // pieces of which all blocks were requested or received
	wanted        set // pieces that a peer offers and that are not leased
	missing       int
	states        []pieceState
	blocks        []progress // nil if a piece is one block
	wantedAt      []moment
	requestedAt   []moment // when a block of the piece was last requested from a peer; 0 means never
	orphans       map[int]moment
	lastRequested moment // the latest requestedAt of all received pieces
	lastProgress  moment // when the last block or piece arrived
	seed          uint64 // for the random order of pieces
	links         []peerLink
	httpConns     []*conn // to the mirror, and to sessions in other zones
	atLimit       bool    // it has requested as many ranges from its neighbours as it may
	crowded       bool    // at the last call of requestInCrowd
	left          bool    // the node is dead
	coordinator   coordinator
}

// pieceState is what a session knows about a piece. The data is in one place, so that a HAVE message touches only one cache line.
type pieceState struct {
	avail uint8 // number of connected peers that have the piece
	flags uint8
}

// Flags of a pieceState. They repeat the sets of the session, which serve to search for pieces.
const (
	isHeld      = 1 << iota // in have
	isRequested             // in requested
	isWanted                // in wanted
	isLeased
)

// progress contains the blocks of a piece that were requested and received.
type progress struct{ asked, got uint64 }

func (s *session) has(i int) bool { return s.have == nil || s.have.has(i) }

func (s *session) complete() bool { return s.missing == 0 }

// forget frees what only an incomplete session needs.
func (s *session) forget() {
	s.have, s.requested, s.wanted, s.states, s.blocks, s.orphans = nil, nil, nil, nil, nil, nil
	s.wantedAt, s.requestedAt = nil, nil
}

// These methods update a set and the flag together.
func (s *session) addRequested(p int) { s.requested.add(p); s.states[p].flags |= isRequested }

func (s *session) removeRequested(p int) { s.requested.remove(p); s.states[p].flags &^= isRequested }

func (s *session) addWanted(p int) { s.wanted.add(p); s.states[p].flags |= isWanted }

func (s *session) removeWanted(p int) { s.wanted.remove(p); s.states[p].flags &^= isWanted }

func (s *session) addHeld(p int) { s.have.add(p); s.states[p].flags |= isHeld }

// setLeased records whether the session is fetching piece p on a lease.
func (s *session) setLeased(p int, on bool) {
	if s.states == nil {
		return
	}
	s.states[p].flags &^= isLeased
	if on {
		s.states[p].flags |= isLeased
	}
}

// join adds n to the swarm of l. It has no connections yet.
func (sim *simulation) join(n *node, l *layer) *session {
	s := &session{
		id: int32(len(sim.sessions)), node: n, layer: l, missing: l.pieces,
		have: newSet(l.pieces), announced: newSet(l.pieces), requested: newSet(l.pieces), wanted: newSet(l.pieces),
		states: make([]pieceState, l.pieces), wantedAt: make([]moment, l.pieces), requestedAt: make([]moment, l.pieces),
		orphans: map[int]moment{}, seed: sim.random.Uint64(), lastProgress: sim.now,
	}
	if l.blocks > 1 {
		s.blocks = make([]progress, l.pieces)
	}
	sim.sessions = append(sim.sessions, s)
	l.sessions = append(l.sessions, s.id)
	n.sessions = append(n.sessions, s.id)
	return s
}

// sessionOf returns the live session of a node in this layer, or nil.
func (l *layer) sessionOf(sim *simulation, node int32) *session {
	for _, id := range sim.nodes[node].sessions {
		if s := sim.sessions[id]; s.layer == l && !s.left {
			return s
		}
	}
	return nil
}

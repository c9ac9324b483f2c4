package main

import "slices"

// busyRanges is how many ranges a neighbour sends before it declines further ones.
const busyRanges = 4

// requestInCrowd requests ranges if s is crowded, like crowd.go in package swarm. It reports whether s is
// crowded. Late requests are not simulated.
func (sim *simulation) requestInCrowd(s *session) bool {
	limit := s.node.budget.Crowd(s.layer.length, sim.clock())
	wasCrowded := s.crowded
	if s.crowded = sim.isCrowded(s); !s.crowded {
		if wasCrowded {
			sim.requestOnIdleConns(s)
		}
		return wasCrowded
	}
	if s.piecesInFlight() >= limit.Pieces {
		return true
	}
	idle := slices.DeleteFunc(slices.Clone(s.links), func(l peerLink) bool {
		return l.out.pending() > 0 || len(l.peer.node.host.ring) >= busyRanges || !s.needsFrom(l.peer)
	})
	sim.random.Shuffle(len(idle), func(i, j int) { idle[i], idle[j] = idle[j], idle[i] })
	for _, l := range idle {
		sim.requestRange(l.out)
	}
	return true
}

// needsFrom reports whether a peer has announced a piece that s has yet to request.
func (s *session) needsFrom(peer *session) bool {
	for i, word := range peer.announced {
		if word&s.wanted[i]&^s.requested[i] != 0 {
			return true
		}
	}
	return false
}

// piecesInFlight returns how many pieces s expects from its neighbours.
func (s *session) piecesInFlight() int {
	var blocks int
	for _, l := range s.links {
		blocks += l.out.pending()
	}
	return blocks / s.layer.blocks
}

func (sim *simulation) isCrowded(s *session) bool {
	return s.node.budget.IsCrowded(len(s.coordinator.near), s.layer.length, sim.clock())
}

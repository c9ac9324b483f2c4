package tracker

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker/lease"
	"github.com/shoal-project/shoal/tracker/wire"
)

// swarmID identifies a swarm in the tracker. The tracker cannot verify the size of a blob, so the size is part of the ID: a
// node that announces a wrong size is in a swarm of its own.
type swarmID struct {
	key  wire.Key
	size int64
}

// findSwarm returns the swarm with this ID. If there is none, findSwarm creates it and charges it to the node's budget,
// or returns nil if the node is leaving.
func (s *Server) findSwarm(id swarmID, node string, leaves bool) (*swarm, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sw := s.swarms[id]; sw != nil || leaves {
		return sw, nil
	}
	pieces := model.NumPieces(id.size)
	if err := s.budget.reserve(node, swarmCost(pieces)); err != nil {
		return nil, err
	}
	if len(s.swarms) >= s.cfg.MaxSwarms && !s.evictEmptySwarm() {
		s.budget.release(node, swarmCost(pieces))
		return nil, refuse(http.StatusServiceUnavailable,
			"tracker has %d live swarms, its limit: %s", len(s.swarms), raiseSwarms)
	}
	now := s.cfg.Now()
	sw := &swarm{
		server:       s,
		id:           id,
		pieces:       pieces,
		creator:      node,
		created:      now,
		table:        lease.New(pieces, s.cfg.Lease, s.grace.leaseStart(now, false)),
		participants: map[string]*participant{},
		holders:      map[string]*holder{},
		lastAnnounce: now,
		joinedEarly:  map[string]struct{}{},
	}
	sw.counts = sw.table.Counts()
	s.swarms[id] = sw
	s.metrics.swarms.Set(float64(len(s.swarms)))
	s.log.Info("swarm created", keyDigest, id.key.Digest, keyBytes, id.size, "pieces", sw.pieces)
	return sw, nil
}

// evictEmptySwarm removes the swarm that has been empty for the longest time. It returns false if no swarm is empty. The
// caller holds s.mu.
func (s *Server) evictEmptySwarm() bool {
	var oldest *swarm
	var oldestSince time.Time
	for _, sw := range s.swarms {
		sw.mu.Lock()
		since, isEmpty := sw.lastAnnounce, sw.size() == 0
		sw.mu.Unlock()
		if isEmpty && (oldest == nil || since.Before(oldestSince)) {
			oldest, oldestSince = sw, since
		}
	}
	if oldest == nil {
		return false
	}
	oldest.mu.Lock()
	ended := oldest.endIfEmpty(oldestSince) // a node may have joined in between
	oldest.mu.Unlock()
	if ended {
		s.forgetSwarm(oldest)
	}
	return ended
}

// removeSwarm removes a swarm that has ended.
func (s *Server) removeSwarm(sw *swarm) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.swarms[sw.id] == sw {
		s.forgetSwarm(sw)
		s.metrics.swarms.Set(float64(len(s.swarms)))
		s.log.Info("swarm removed", keyDigest, sw.id.key.Digest, keyBytes, sw.id.size)
	}
}

// forgetSwarm deletes a swarm without nodes, and releases its memory. The caller holds s.mu.
func (s *Server) forgetSwarm(sw *swarm) {
	delete(s.swarms, sw.id)
	s.budget.release(sw.creator, swarmCost(sw.pieces))
}

func (s *Server) allSwarms() []*swarm {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]*swarm, 0, len(s.swarms))
	for _, sw := range s.swarms {
		all = append(all, sw)
	}
	return all
}

// listSwarms handles GET /v1/swarms.
func (s *Server) listSwarms(w http.ResponseWriter, _ *http.Request, _ caller) error {
	list := []wire.Swarm{}
	for _, sw := range s.allSwarms() {
		list = append(list, sw.state())
	}
	slices.SortFunc(list, func(a, b wire.Swarm) int {
		return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.Size, b.Size))
	})
	return writeJSON(w, http.StatusOK, list)
}

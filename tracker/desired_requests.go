package tracker

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// patchDesired handles PATCH /v1/desired.
func (s *Server) patchDesired(w http.ResponseWriter, r *http.Request, who caller) error {
	var msg delta.Desired
	if err := decode(w, r, maxDesired, &msg); err != nil {
		return err
	}
	id := nodeID{cluster: who.id.Cluster}
	old, err := s.setBases.take(id, msg.Step)
	if err != nil {
		return err
	}
	set, err := msg.Apply(old)
	if err != nil {
		return refuse(http.StatusBadRequest, "%v", err)
	}
	if set.Len() > maxDesiredItems {
		return refuse(http.StatusRequestEntityTooLarge, "desired set has %d entries: send at most %d", set.Len(), maxDesiredItems)
	}
	s.setBases.put(id, base[delta.Set]{set, msg.Version, s.cfg.Now()}, maxClusters)
	return s.replaceDesired(w, r, id.cluster, set)
}

func (s *Server) replaceDesired(w http.ResponseWriter, r *http.Request, cluster string, msg delta.Set) error {
	s.replacing.RLock()
	set, changed, err := s.storeDesired(cluster, msg)
	s.replacing.RUnlock()
	if err != nil {
		return err
	}
	s.updatePreloadNodes()
	if changed {
		s.log.InfoContext(r.Context(), "desired set replaced", "cluster", set.cluster, "models", len(set.models))
	}
	if n := len(set.excess); n > 0 {
		text := fmt.Sprintf("%d of the models are left out, such as %q: %s", n, set.excess[0].Name, set.whyExcess())
		return &refusal{status: http.StatusInsufficientStorage, text: text, reason: wire.ReasonOverLimit}
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// storeDesired replaces the set of a cluster. s.replacing is held.
func (s *Server) storeDesired(cluster string, msg delta.Set) (set *desiredSet, changed bool, err error) {
	if set, err = newDesiredSet(cluster, msg, s.cfg.MaxModels, s.desired.get(cluster)); err != nil {
		return nil, false, err
	}
	s.noteContact(false, "")
	changed, err = s.desired.replace(set, s.cfg.Now())
	return set, changed, err
}

// getDesired handles GET /v1/desired?node=&revision=&wait=&epoch=&base=.
func (s *Server) getDesired(w http.ResponseWriter, r *http.Request, who caller) error {
	q := r.URL.Query()
	node := q.Get("node")
	if err := checkText("node", node, maxName); err != nil {
		return err
	}
	if who.id.Role == certs.Node && node != who.id.Name { // in a large cluster, the whole set is megabytes long
		return refuse(http.StatusForbidden, "certificate of %s may read the models of its own node only", who.id)
	}
	wait, err := parseWait(q.Get("wait"))
	if err != nil {
		return err
	}
	s.noteContact(false, q.Get("epoch"))
	ctx, cancel := context.WithTimeout(r.Context(), wait)
	defer cancel()
	v := s.awaitDesired(ctx, who, node, q.Get("revision"))
	switch {
	case r.Context().Err() != nil:
		return r.Context().Err()
	case v == nil:
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	var known []viewHashes
	if q.Has("base") {
		known = s.rememberView(who, node, v.viewHashes)
	}
	return writeJSON(w, http.StatusOK, v.reply(q.Get("base"), known...))
}

// rememberView notes that a caller gets a view, and returns those that it got before.
func (s *Server) rememberView(who caller, node string, sent viewHashes) []viewHashes {
	id, keep := nodeID{who.id.String(), node}, 1
	if node == "" {
		keep = 16 // mirrors share an identity, and some are behind the others
	}
	known := s.viewBases.peek(id)
	next := known
	if len(known) == 0 || known[0].revision != sent.revision {
		next = append([]viewHashes{sent}, known[:min(len(known), keep-1)]...)
	}
	s.viewBases.put(id, base[[]viewHashes]{value: next, at: s.cfg.Now()}, s.cfg.maxCallers())
	return known
}

// parseWait parses the wait parameter of a long poll, and limits it to wire.MaxWait.
func parseWait(text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	wait, err := time.ParseDuration(text)
	if err != nil {
		return 0, refuse(http.StatusBadRequest, "wait %.40q: want a duration such as 30s", text)
	}
	return min(max(wait, 0), wire.MaxWait), nil
}

// awaitDesired waits until the desired models of a node no longer have the given revision, and returns them. When ctx
// or the Server ends, it returns the current models. It returns nil if no controller has written yet, or if the tracker
// has not chosen the nodes yet.
func (s *Server) awaitDesired(ctx context.Context, who caller, node, revision string) *view {
	return s.awaitView(ctx, who, revision, func(sets []*desiredSet, partial bool) *view {
		// If the tracker answered before choosing, a node would conclude that it should not have the model, and would
		// stop fetching it.
		if len(sets) == 0 || node != "" && slices.ContainsFunc(sets, (*desiredSet).isUndecided) {
			return nil
		}
		v := newView(sets, node, who)
		v.rest.Epoch, v.rest.Partial = s.epoch, partial
		return v
	})
}

// awaitView calls look after each change, until it returns a view with another revision, or ctx or
// the Server ends. It returns the last result.
func (s *Server) awaitView(ctx context.Context, who caller, revision string, look func([]*desiredSet, bool) *view) *view {
	var v *view
	var seen []*desiredSet
	for {
		sets, partial, changed := s.desired.visibleTo(who, s.cfg.Now())
		if !slices.Equal(sets, seen) { // otherwise, only another cluster has changed
			v, seen = look(sets, partial), sets
		}
		if v != nil && v.revision != revision {
			return v
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return v
		case <-s.stopped:
			return v
		}
	}
}

// getModel handles GET /v1/model?name=.
func (s *Server) getModel(w http.ResponseWriter, r *http.Request, who caller) error {
	name := r.URL.Query().Get("name")
	if err := checkName("a model's name", name); err != nil {
		return err
	}
	set := s.desired.get(who.id.Cluster)
	if set == nil {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	m, err := set.modelNamed(name)
	if err != nil {
		return err
	}
	m.Login, m.ImageLogins, m.Nodes, m.Requested = nil, nil, nil, nil
	return writeJSON(w, http.StatusOK, m)
}

// modelNamed returns the model with this name. d may be nil.
func (d *desiredSet) modelNamed(name string) (wire.DesiredModel, error) {
	if d == nil {
		return wire.DesiredModel{}, refuse(http.StatusNotFound, "this cluster has no desired set")
	}
	if i, ok := d.find(name); ok {
		return d.models[i], nil
	}
	if slices.ContainsFunc(d.excess, func(m wire.DesiredModel) bool { return m.Name == name }) {
		return wire.DesiredModel{}, refuse(http.StatusServiceUnavailable, "%s", d.whyExcess())
	}
	text := fmt.Sprintf("this cluster has no model %q", name)
	return wire.DesiredModel{}, &refusal{status: http.StatusNotFound, text: text, reason: wire.ReasonNoModel}
}

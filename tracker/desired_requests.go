package tracker

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker/wire"
)

// putDesired handles PUT /v1/desired.
func (s *Server) putDesired(w http.ResponseWriter, r *http.Request, who caller) error {
	var msg wire.Desired
	if err := decode(w, r, maxDesired, &msg); err != nil {
		return err
	}
	if msg.Models == nil {
		return refuse(http.StatusBadRequest, `desired set has no "models": send an empty list if nothing is desired`)
	}
	set, err := newDesiredSet(who.id.Cluster, msg)
	if err != nil {
		return err
	}
	s.noteContact(false, "")
	changed, err := s.desired.replace(set, s.cfg.Now())
	if err != nil {
		return err
	}
	s.updatePreloadNodes()
	if changed {
		s.log.InfoContext(r.Context(), "desired set replaced", "cluster", set.cluster, "models", len(set.models))
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// getDesired handles GET /v1/desired?node=&revision=&wait=&epoch=.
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
	reply, err := s.awaitDesired(ctx, who, node, q.Get("revision"))
	switch {
	case r.Context().Err() != nil:
		return r.Context().Err()
	case err != nil:
		return err
	case reply == nil:
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	return writeJSON(w, http.StatusOK, reply)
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
func (s *Server) awaitDesired(ctx context.Context, who caller, node, revision string) (*wire.DesiredReply, error) {
	for {
		sets, partial, changed := s.desired.visibleTo(who, s.cfg.Now())
		var reply *wire.DesiredReply
		// If the tracker answered before choosing, a node would conclude that it should not have the model, and would
		// stop fetching it.
		undecided := node != "" && slices.ContainsFunc(sets, (*desiredSet).isUndecided)
		if len(sets) > 0 && !undecided {
			next, err := newDesiredReply(sets, node, who)
			if err != nil {
				return nil, err
			}
			next.Epoch, next.Partial = s.epoch, partial
			reply = &next
			if next.Revision != revision {
				return reply, nil
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return reply, nil
		case <-s.stopped:
			return reply, nil
		}
	}
}

// newDesiredReply returns what a caller may see of the sets: the models of one node, or everything if node is "".
func newDesiredReply(sets []*desiredSet, node string, who caller) (wire.DesiredReply, error) {
	reply := wire.DesiredReply{Models: []wire.DesiredModel{}, Registries: map[string][]string{}}
	for _, set := range sets {
		if node != "" {
			reply.Models = append(reply.Models, set.nodeView(node)...)
			reply.Unfinished = append(reply.Unfinished, set.unfinished.nodeView(node)...)
			continue
		}
		reply.Models = append(reply.Models, set.wholeView(who)...)
		reply.Unfinished = append(reply.Unfinished, set.unfinished.wholeView(who)...)
		reply.Registries[set.cluster] = set.registries
	}
	if node != "" && len(sets) == 1 { // a node sees only its own cluster
		reply.Images, reply.PodImages = sets[0].images, sets[0].podImages[node]
	}
	raw, err := json.Marshal(reply)
	if err != nil {
		return wire.DesiredReply{}, err
	}
	sum := sha256.Sum256(raw)
	reply.Revision = hex.EncodeToString(sum[:16])
	return reply, nil
}

// nodeView returns the models that a node should have, without logins and lists of nodes.
func (d *desiredSet) nodeView(node string) []wire.DesiredModel {
	indexes := append(d.modelsFor(node), d.requested[node]...)
	slices.Sort(indexes)
	indexes = slices.Compact(indexes)
	models := make([]wire.DesiredModel, len(indexes))
	for i, m := range indexes {
		models[i] = d.models[m]
		models[i].Login, models[i].Awaited = nil, slices.Contains(d.requested[node], m)
		models[i].ImageLogins = nil
		removeNodes(&models[i])
	}
	return models
}

// wholeView returns all models. Only mirrors see logins. Mirrors do not see lists of nodes, which can be long and
// change often.
func (d *desiredSet) wholeView(who caller) []wire.DesiredModel {
	models := slices.Clone(d.models)
	for i := range models {
		if !who.seesLogins() {
			models[i].Login, models[i].ImageLogins = nil, nil
		}
		if who.id.Role == certs.Mirror {
			removeNodes(&models[i])
		}
	}
	return models
}

func removeNodes(m *wire.DesiredModel) {
	m.Nodes, m.Requested, m.AllNodes, m.NodeCount, m.Paused = nil, nil, false, 0, false
	m.Namespace, m.ObjectName, m.Labels = "", "", nil // see getSelection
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
	text := fmt.Sprintf("this cluster has no model %q", name)
	return wire.DesiredModel{}, &refusal{status: http.StatusNotFound, text: text, reason: wire.ReasonNoModel}
}

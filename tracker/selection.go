package tracker

import (
	"context"
	"net/http"
	"sync"

	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// getSelection handles GET /v1/selection, a long poll like that for the desired set.
func (s *Server) getSelection(w http.ResponseWriter, r *http.Request, who caller) error {
	q := r.URL.Query()
	if err := checkName("namespace", q.Get("namespace")); err != nil {
		return err
	}
	selector, err := selection.ParseSelector(q.Get("selector"))
	if err != nil {
		return refuse(http.StatusBadRequest, "%v", err)
	}
	wait, err := parseWait(q.Get("wait"))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), wait)
	defer cancel()
	var known viewHashes // what the caller has is usually current when its poll begins
	v := s.awaitView(ctx, who, q.Get("revision"), func([]*desiredSet, bool) *view {
		set := s.desired.get(who.id.Cluster)
		if set == nil {
			return nil
		}
		v := set.selected(q.Get("namespace"), q.Get("selector"), selector)
		if v.revision == q.Get("base") {
			known = v.viewHashes
		}
		return v
	})
	if v == nil {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	return writeJSON(w, http.StatusOK, v.reply(q.Get("base"), known))
}

// selections caches the results for a set, because the Pods of a workload have the same selector.
type selections struct {
	mu    sync.Mutex
	views map[delta.Hash]*view
	size  int // the number of views and of their models
}

// maxSelections limits selections.size, and so the cache to about 20 MB.
const maxSelections = 50_000

// selected returns the models that match. text is what the selector was parsed from.
func (d *desiredSet) selected(namespace, text string, selector selection.Selector) *view {
	cache, id := d.selections, delta.HashOf([]string{namespace, text})
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if v := cache.views[id]; v != nil {
		return v
	}
	var models []*shownModel
	for i := range d.models {
		if m := &d.models[i]; m.Namespace == namespace && selector.Matches(m.Labels) {
			short := wire.DesiredModel{Name: m.Name, ObjectName: m.ObjectName, ObjectCreated: m.ObjectCreated, Reference: m.Reference}
			models = append(models, show(short))
		}
	}
	v := &view{}
	v.add(models, nil)
	v.setRevision(delta.Hash{})
	cache.size += 1 + len(models)
	if cache.size <= maxSelections {
		cache.views[id] = v
	}
	return v
}

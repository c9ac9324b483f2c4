package tracker

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"

	"github.com/shoal-project/shoal/internal/selection"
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
	for {
		_, _, changed := s.desired.visibleTo(who, s.cfg.Now())
		if set := s.desired.get(who.id.Cluster); set != nil {
			if reply := set.selected(q.Get("namespace"), selector); reply.Revision != q.Get("revision") || ctx.Err() != nil {
				return writeJSON(w, http.StatusOK, reply)
			}
		} else if ctx.Err() != nil {
			w.WriteHeader(http.StatusNoContent)
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-s.stopped:
			cancel()
		}
	}
}

func (d *desiredSet) selected(namespace string, selector selection.Selector) wire.DesiredReply {
	models, sum := []wire.DesiredModel{}, sha256.New()
	for i := range d.models {
		if m := &d.models[i]; m.Namespace == namespace && selector.Matches(m.Labels) {
			models = append(models, wire.DesiredModel{Name: m.Name, ObjectName: m.ObjectName, Reference: m.Reference})
			fmt.Fprintln(sum, m.Name, m.ObjectName, m.Reference)
		}
	}
	return wire.DesiredReply{Revision: hex.EncodeToString(sum.Sum(nil)[:16]), Models: models}
}

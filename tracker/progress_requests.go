package tracker

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"unique"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// noteSender checks and records which process has sent a report.
func (s *Server) noteSender(r *http.Request, msg *wire.Progress, who caller) error {
	if wire.IsMirror(msg.Node) {
		msg.Sender = wire.Sender{}
		return nil
	}
	told := &msg.Sender
	if err := cmp.Or(checkText("run", told.Run, maxLabel), checkText("addr", told.Addr, maxLabel)); err != nil {
		return err
	}
	told.Zone = sharedText(told.Zone, maxLabel)
	if told.Run != "" {
		from := senderOf(*told, r.RemoteAddr, s.cfg.Now())
		s.senders.note(nodeID{who.id.Cluster, msg.Node}, from, s.cfg.maxCallers())
	}
	return nil
}

func (c caller) maxProgress() int64 {
	if c.id.Role == certs.Mirror {
		return maxMirrorProgress
	}
	return maxProgress
}

// patchProgress handles PATCH /v1/progress.
func (s *Server) patchProgress(w http.ResponseWriter, r *http.Request, who caller) error {
	var msg delta.Progress
	if err := decode(w, r, who.maxProgress(), &msg); err != nil {
		return err
	}
	id := nodeID{who.id.Cluster, msg.Rest.Node}
	if err := cmp.Or(checkName("node", id.name), who.speakFor(id.name)); err != nil {
		return err
	}
	old, err := s.reportBases.take(id, msg.Step)
	if err != nil {
		return err
	}
	if err := s.noteSender(r, &msg.Rest, who); err != nil {
		return err
	}
	next, err := applyProgress(old, msg)
	if err != nil {
		return refuse(http.StatusBadRequest, "%v", err)
	}
	limit, callers := s.cfg.MaxModels+maxOtherModels, s.cfg.maxCallers()
	if wire.IsMirror(id.name) {
		limit, callers = maxMirrorModels, callers+maxMirrors
	}
	if max(len(next.Models), len(next.Unused), len(next.Uses)) > limit {
		return refuse(http.StatusRequestEntityTooLarge, "the report has over %d models: %s", limit, raiseModels)
	}
	lists := wire.Progress{Models: next.Models, Unused: next.Unused, Uses: next.Uses}
	s.reportBases.put(id, base[wire.Progress]{lists, msg.Version, s.cfg.Now()}, callers)
	if msg.More {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	return s.addReport(w, next, who)
}

func applyProgress(old wire.Progress, msg delta.Progress) (wire.Progress, error) {
	next := msg.Rest
	for _, e := range msg.Models {
		limitModelTexts(e.Add, next.Node)
	}
	for _, e := range msg.Unused {
		for i, id := range e.Add {
			e.Add[i] = sharedText(id, maxLabel)
		}
	}
	for _, e := range msg.Uses {
		for i, use := range e.Add {
			e.Add[i].Model = sharedText(use.Model, maxName)
		}
	}
	errs := make([]error, 3)
	next.Models, errs[0] = msg.Models.Apply(old.Models)
	next.Unused, errs[1] = msg.Unused.Apply(old.Unused)
	next.Uses, errs[2] = msg.Uses.Apply(old.Uses)
	return next, cmp.Or(errs...)
}

func (s *Server) addReport(w http.ResponseWriter, msg wire.Progress, who caller) error {
	if len(msg.Lookups) > 0 && wire.IsMirror(msg.Node) {
		if err := s.answerLookups(who, msg.Lookups); err != nil {
			return err
		}
	}
	msg.Cluster, msg.Lookups = who.id.Cluster, nil
	if msg.Models == nil {
		msg.Models = []wire.ModelProgress{}
	}
	now := s.cfg.Now()
	found := s.senders.problems(nodeID{msg.Cluster, msg.Node}, now)
	if len(found) > 0 {
		isTwin := func(p wire.Problem) bool { return p.Reason == wire.ProblemDuplicateName } // gossip has found it, too
		msg.Problems = slices.Concat(found, slices.DeleteFunc(msg.Problems, isTwin))
	}
	limitTexts(&msg)
	s.noteContact(false, "")
	added := &report{Progress: msg, at: now}
	isNew, ok := s.progress.add(added, s.cfg.MaxNodes)
	switch {
	case !ok && wire.IsMirror(msg.Node):
		return refuse(http.StatusServiceUnavailable, "%d mirrors report already: run fewer", maxMirrors)
	case !ok:
		return refuse(http.StatusServiceUnavailable, "%s", tooManyNodes(s.cfg.MaxNodes))
	case isNew:
		s.grace.noteNewNode(s.cfg.Now())
		s.metrics.progressNodes.Set(float64(s.progress.count()))
	}
	if msg.Sender.Run != "" {
		return writeJSON(w, http.StatusOK, wire.ProgressReply{Now: now, Problems: found, Neighbour: s.progress.neighbourOf(added)})
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// limitModelTexts truncates long strings. Only mirrors may name the cluster of a model.
func limitModelTexts(models []wire.ModelProgress, sender string) {
	for i := range models {
		m := &models[i]
		if !wire.IsMirror(sender) {
			m.Cluster = ""
		}
		m.Name, m.Cluster = sharedText(m.Name, maxName), sharedText(m.Cluster, maxName)
		m.Reference, m.Digest = sharedText(m.Reference, maxReference), sharedText(m.Digest, maxName)
		m.State, m.Stuck = sharedText(m.State, maxLabel), sharedText(m.Stuck, maxLabel)
		m.Error, m.Note = sharedText(m.Error, maxError), sharedText(m.Note, maxError)
		m.SecondCopy = sharedText(m.SecondCopy, maxNote)
	}
}

// sharedText returns a copy of the beginning of a text. Many nodes report the same texts, and those
// that do so at about the same time share the copy.
func sharedText(text string, longest int) string {
	if text == "" {
		return ""
	}
	return unique.Make(text[:min(len(text), longest)]).Value()
}

// limitTexts truncates the other strings and lists of a report.
func limitTexts(p *wire.Progress) {
	p.Throttled = p.Throttled[:min(len(p.Throttled), maxNote)]
	p.Version = p.Version[:min(len(p.Version), maxLabel)]
	p.Images = p.Images[:min(len(p.Images), wire.MaxImages)]
	for i := range p.Images {
		image := &p.Images[i]
		image.State = image.State[:min(len(image.State), maxLabel)]
		image.Message = image.Message[:min(len(image.Message), wire.MaxImageMessage)]
	}
	p.Mounts = p.Mounts[:min(len(p.Mounts), wire.MaxMounts)]
	for i, m := range p.Mounts {
		p.Mounts[i] = wire.Mount{Image: sharedText(m.Image, maxName), Pod: m.Pod[:min(len(m.Pod), maxNote)]}
	}
	p.Flows = p.Flows[:min(len(p.Flows), wire.MaxFlows)]
	for i := range p.Flows {
		f := &p.Flows[i]
		f.Name, f.Limit = sharedText(f.Name, maxReference), f.Limit[:min(len(f.Limit), maxLabel)]
	}
	p.Waits = p.Waits[:min(len(p.Waits), wire.MaxWaits)]
	for i := range p.Waits {
		w := &p.Waits[i]
		w.Model = w.Model[:min(len(w.Model), maxError)]
		w.Pod = w.Pod[:min(len(w.Pod), maxError)]
		w.Message = w.Message[:min(len(w.Message), maxError)]
	}
	p.Problems = p.Problems[:min(len(p.Problems), maxProblems)]
	for i := range p.Problems {
		problem := &p.Problems[i]
		problem.Reason = problem.Reason[:min(len(problem.Reason), maxLabel)]
		problem.Message = problem.Message[:min(len(problem.Message), maxError)]
		problem.Model = problem.Model[:min(len(problem.Model), maxError)]
		if len(problem.Pods) > maxPodNames {
			problem.Pods = problem.Pods[:max(0, strings.LastIndexByte(problem.Pods[:maxPodNames], ','))]
		}
	}
}

// getProgress handles GET /v1/progress.
func (s *Server) getProgress(w http.ResponseWriter, _ *http.Request, who caller) error {
	return writeJSON(w, http.StatusOK, s.progress.visibleTo(who, s.cfg.Now()))
}

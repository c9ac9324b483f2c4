package tracker

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// maxProgress is the maximum size of a node's report in bytes, which is enough for a few hundred models. The report
	// of a mirror contains the models of all clusters: maxMirrorProgress is enough for 100 models in each of 1,000
	// clusters.
	maxProgress, maxMirrorProgress = 128 << 10, 64 << 20
	// maxError is the maximum length of an error text in a report. The rest is cut off.
	maxError = 1024
	// maxProblems is the maximum number of problems in a report. The rest is cut off.
	maxProblems = 24
	// maxPodNames is the maximum length of Problem.Pods. The names after it are left out.
	maxPodNames = 2048
	// maxFaults is how many faults the tracker remembers per node. A fault is a model that the node could not store.
	maxFaults = 256
	// mirrorSilentAfter is when a mirror counts as missing. Mirrors report every 30 s, so a restart may take 45 s.
	mirrorSilentAfter = 75 * time.Second
)

// progressReports contains the last report of each node.
type progressReports struct {
	changes atomic.Int64 // counts the reports that differ from the previous one

	mu     sync.Mutex
	nodes  map[nodeID]*report              // the reports themselves never change
	faults map[nodeID]map[string]time.Time // when a node last could not store a model, by the model's name
}

// nodeID identifies a node in the region. Node names are unique only in their cluster.
type nodeID struct{ cluster, name string }

// report is a wire.Progress with its arrival time and the measured rates.
type report struct {
	wire.Progress
	at    time.Time
	rates map[string]rate // by model
}

// validUntil returns the time after which the report's sender counts as silent, unless it reports again.
func (r *report) validUntil() time.Time {
	if wire.IsMirror(r.Node) {
		return r.at.Add(mirrorSilentAfter)
	}
	return r.at.Add(silentAfter)
}

func (r *report) isSilent(now time.Time) bool { return now.After(r.validUntil()) }

// find returns the progress of a model, or nil if the report does not contain it.
func (r *report) find(m *wire.DesiredModel) *wire.ModelProgress {
	if r == nil {
		return nil
	}
	i, ok := slices.BinarySearchFunc(r.Models, wire.ModelProgress{Name: m.Name, Reference: m.Reference}, compareModels)
	if !ok {
		return nil
	}
	return &r.Models[i]
}

// compareModels determines the order of the models in a report.
func compareModels(a, b wire.ModelProgress) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Reference, b.Reference))
}

// follow completes a report with what is known from the previous one, which can be nil. It returns false if the two reports
// are equal, and the sender was not silent in between.
func (r *report) follow(previous *report) (changed bool) {
	slices.SortFunc(r.Models, compareModels) // peers send them in this order already
	slices.Sort(r.Unused)
	r.Unused = slices.Compact(r.Unused)
	r.rates = make(map[string]rate, len(r.Models))
	for i := range r.Models {
		m := &r.Models[i]
		var known rate
		if previous != nil {
			known = previous.rates[m.Name]
		}
		r.rates[m.Name] = known.update(m, r.at)
	}
	return previous == nil || previous.isSilent(r.at) || r.Throttled != previous.Throttled ||
		!slices.Equal(r.Waits, previous.Waits) || !slices.Equal(r.Images, previous.Images) ||
		r.FetchesImages != previous.FetchesImages ||
		!slices.Equal(r.Models, previous.Models) || !slices.Equal(r.Unused, previous.Unused) || !slices.Equal(r.Problems, previous.Problems)
}

// add stores a report. It returns the number of nodes, and false if a new node would exceed the limit.
func (p *progressReports) add(r *report, limit int) (nodes int, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := nodeID{r.Cluster, r.Node}
	previous := p.nodes[id]
	if previous == nil && len(p.nodes) >= limit {
		return len(p.nodes), false
	}
	if r.follow(previous) {
		p.changes.Add(1)
	}
	p.rememberFaults(id, r)
	p.nodes[id] = r
	return len(p.nodes), true
}

// rememberFaults remembers which models the node cannot store.
func (p *progressReports) rememberFaults(id nodeID, r *report) {
	for _, m := range r.Models {
		if m.State != stateFailed || !m.NodeFault {
			continue
		}
		faults := p.faults[id]
		if faults == nil {
			faults = map[string]time.Time{}
			p.faults[id] = faults
		}
		if _, known := faults[m.Name]; known || len(faults) < maxFaults {
			faults[m.Name] = r.at
		}
	}
}

// inCluster returns the reports of a cluster's nodes, sorted by name. It includes the reports of mirrors, with the models of
// this cluster only.
func (p *progressReports) inCluster(cluster string) []*report {
	p.mu.Lock()
	defer p.mu.Unlock()
	var reports []*report
	for id, r := range p.nodes {
		switch {
		case wire.IsMirror(id.name):
			part := *r
			part.Models = modelsOfCluster(r.Models, cluster)
			reports = append(reports, &part)
		case id.cluster == cluster:
			reports = append(reports, r)
		}
	}
	slices.SortFunc(reports, func(a, b *report) int { return cmp.Compare(a.Node, b.Node) })
	return reports
}

// expire removes the reports that are older than `before`, and returns how many remain.
func (p *progressReports) expire(before time.Time) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, r := range p.nodes {
		if r.at.Before(before) {
			delete(p.nodes, id)
			p.changes.Add(1)
		}
	}
	maps.DeleteFunc(p.faults, func(_ nodeID, faults map[string]time.Time) bool {
		maps.DeleteFunc(faults, func(_ string, at time.Time) bool { return at.Before(before.Add(-avoidFaulty)) })
		return len(faults) == 0
	})
	return len(p.nodes)
}

// visibleTo returns the reports that a caller may see, with their ages, sorted by cluster and node.
func (p *progressReports) visibleTo(who caller, now time.Time) []wire.Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := make([]wire.Progress, 0, len(p.nodes))
	for _, stored := range p.nodes {
		r := *stored
		age := now.Sub(r.at)
		if age > keepProgress {
			continue
		}
		if !who.seesAllClusters() {
			if wire.IsMirror(r.Node) {
				r.Models, r.Problems, r.Waits = modelsOfCluster(r.Models, who.id.Cluster), nil, nil
				if len(r.Models) == 0 {
					continue
				}
			} else if r.Cluster != who.id.Cluster {
				continue
			}
		}
		r.AgeMS = age.Milliseconds()
		list = append(list, r.Progress)
	}
	slices.SortFunc(list, func(a, b wire.Progress) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Node, b.Node))
	})
	return list
}

// modelsOfCluster returns the models of one cluster in the report of a mirror.
func modelsOfCluster(all []wire.ModelProgress, cluster string) []wire.ModelProgress {
	own := []wire.ModelProgress{}
	for _, m := range all {
		if m.Cluster == cluster {
			own = append(own, m)
		}
	}
	return own
}

// postProgress handles POST /v1/progress.
func (s *Server) postProgress(w http.ResponseWriter, r *http.Request, who caller) error {
	var msg wire.Progress
	limit := int64(maxProgress)
	if who.id.Role == certs.Mirror {
		limit = maxMirrorProgress
	}
	if err := decode(w, r, limit, &msg); err != nil {
		return err
	}
	if err := checkName("node", msg.Node); err != nil {
		return err
	}
	if err := who.speakFor(msg.Node); err != nil {
		return err
	}
	msg.Cluster = who.id.Cluster
	limitTexts(&msg)
	s.noteContact(false, "")
	n, ok := s.progress.add(&report{Progress: msg, at: s.cfg.Now()}, s.cfg.MaxNodes)
	if !ok {
		return refuse(http.StatusServiceUnavailable, "%d nodes report progress already, the tracker's limit: raise it", n)
	}
	s.metrics.progressNodes.Set(float64(n))
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// limitTexts truncates long strings and lists in a report. Only mirrors may name the cluster of a model.
func limitTexts(p *wire.Progress) {
	for i := range p.Models {
		m := &p.Models[i]
		if !wire.IsMirror(p.Node) {
			m.Cluster = ""
		}
		m.Error = m.Error[:min(len(m.Error), maxError)]
		m.Stuck = m.Stuck[:min(len(m.Stuck), maxLabel)]
		m.Note = m.Note[:min(len(m.Note), maxError)]
		m.SecondCopy = m.SecondCopy[:min(len(m.SecondCopy), maxNote)]
	}
	p.Throttled = p.Throttled[:min(len(p.Throttled), maxNote)]
	p.Version = p.Version[:min(len(p.Version), maxLabel)]
	p.Images = p.Images[:min(len(p.Images), wire.MaxImages)]
	for i := range p.Images {
		image := &p.Images[i]
		image.State = image.State[:min(len(image.State), maxLabel)]
		image.Message = image.Message[:min(len(image.Message), wire.MaxImageMessage)]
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

package tracker

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// maxProgress is the maximum size of a node's request in bytes. A longer report comes in several.
	// The report of a mirror contains the models of all clusters.
	maxProgress, maxMirrorProgress = 1 << 20, 64 << 20
	// maxMirrorModels is enough for 1,000 models in each of 1,000 clusters.
	maxMirrorModels = 1_000_000
	// maxOtherModels is how many models a node may report beyond Config.MaxModels: its own, and
	// deleted ones that Pods still use.
	maxOtherModels = 10_000
	// maxError is the maximum length of an error text in a report. The rest is cut off.
	maxError = 1024
	// maxProblems is the maximum number of problems in a report. The rest is cut off.
	maxProblems = 24
	// maxPodNames is the maximum length of Problem.Pods. The names after it are left out.
	maxPodNames = 2048
	// maxFaults is how many faults the tracker remembers per node. A fault is a model that the node could not store.
	maxFaults = 256
	// maxRefused is how many nodes beyond the limit are counted.
	maxRefused = 50_000
	// mirrorSilentAfter is when a mirror counts as missing. Mirrors report every 30 s, so a restart may take 45 s.
	mirrorSilentAfter = wire.MirrorSilence
)

// progressReports contains the last report of each node.
type progressReports struct {
	changes atomic.Int64 // counts the reports that differ from the previous one

	mu     sync.Mutex
	nodes  map[nodeID]*report              // the reports themselves never change
	faults map[nodeID]map[string]time.Time // when a node last could not store a model, by the model's name
	ring   ring
	// mirrors is how many of nodes are mirrors.
	mirrors int
	// refused has the nodes beyond the limit, and when they last tried to report.
	refused map[nodeID]time.Time
	// mirrorNews is closed when a mirror's report changes. It is nil until somebody waits for that.
	mirrorNews chan struct{}
}

// nextMirrorNews returns a channel that is closed when a mirror next reports a change.
func (p *progressReports) nextMirrorNews() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mirrorNews == nil {
		p.mirrorNews = make(chan struct{})
	}
	return p.mirrorNews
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
	i, ok := sort.Find(len(r.Models), func(i int) int {
		if order := cmp.Compare(m.Name, r.Models[i].Name); order != 0 {
			return order
		}
		return cmp.Compare(m.Reference, r.Models[i].Reference)
	})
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
	// Peers send the lists in order. They are shared with earlier reports, and must not be modified.
	if !slices.IsSortedFunc(r.Models, compareModels) {
		r.Models = slices.SortedStableFunc(slices.Values(r.Models), compareModels)
	}
	r.Unused = sortedSet(r.Unused)
	r.rates = map[string]rate{}
	for i := range r.Models {
		m := &r.Models[i]
		if isInMemory(m) || m.State == stateReady && m.InMemoryBytes < 0 {
			continue // there is nothing to measure
		}
		var known rate
		if previous != nil {
			known = previous.rates[m.Name]
		}
		r.rates[m.Name] = known.update(m, r.at)
	}
	return previous == nil || previous.isSilent(r.at) || r.Throttled != previous.Throttled ||
		!slices.Equal(r.Waits, previous.Waits) || !slices.Equal(r.Images, previous.Images) ||
		!slices.Equal(r.Mounts, previous.Mounts) ||
		!slices.Equal(r.Models, previous.Models) || !slices.Equal(r.Unused, previous.Unused) || !slices.Equal(r.Problems, previous.Problems)
}

// add stores a report. isNew means that the sender had none. ok is false if a new node would exceed
// the limit. Mirrors have a limit of their own, because no model is Ready without their reports.
func (p *progressReports) add(r *report, limit int) (isNew, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := nodeID{r.Cluster, r.Node}
	previous := p.nodes[id]
	if previous == nil && !p.admit(id, r.at, limit) {
		return true, false
	}
	if r.follow(previous) {
		p.changes.Add(1)
		if wire.IsMirror(r.Node) && p.mirrorNews != nil {
			close(p.mirrorNews)
			p.mirrorNews = nil
		}
	}
	p.rememberFaults(id, r)
	if previous != nil && previous.Sender != r.Sender {
		p.ring = p.ring.without(previous)
	}
	p.nodes[id], p.ring = r, p.ring.with(r)
	return previous == nil, true
}

// admit reports whether there is room for a new node or mirror. p.mu is held.
func (p *progressReports) admit(id nodeID, now time.Time, limit int) bool {
	_, wasRefused := p.refused[id]
	switch {
	case wire.IsMirror(id.name) && p.mirrors < maxMirrors:
		p.mirrors++
		return true
	case wire.IsMirror(id.name):
	case len(p.nodes)-p.mirrors < limit:
		delete(p.refused, id)
		return true
	case wasRefused:
		p.refused[id] = now
	case len(p.refused) < maxRefused:
		p.refused[id] = now
		p.changes.Add(1)
	}
	return false
}

// count returns the number of reports.
func (p *progressReports) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.nodes)
}

// refusedIn returns the nodes of a cluster that exceed the limit.
func (p *progressReports) refusedIn(cluster string, limit int) (all wire.Reporters) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id := range p.refused {
		if id.cluster != cluster {
			continue
		}
		all.Count++
		if all.Count == 1 || id.name < all.First.Node {
			all.First = wire.NodeNote{Node: id.name, Message: tooManyNodes(limit)}
		}
	}
	return all
}

// liveNodes returns the reports of a cluster's nodes that are not silent, in any order.
func (p *progressReports) liveNodes(cluster string, now time.Time) []*report {
	p.mu.Lock()
	defer p.mu.Unlock()
	reports := make([]*report, 0, len(p.nodes))
	for id, r := range p.nodes {
		if id.cluster == cluster && !wire.IsMirror(id.name) && !r.isSilent(now) {
			reports = append(reports, r)
		}
	}
	return reports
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
			p.ring = p.ring.without(r)
			p.changes.Add(1)
			if wire.IsMirror(id.name) {
				p.mirrors--
			}
		}
	}
	for id, at := range p.refused {
		if at.Before(before) {
			delete(p.refused, id)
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
				r.Models, r.Problems, r.Waits, r.Flows = modelsOfCluster(r.Models, who.id.Cluster), nil, nil, nil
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

package tracker

import (
	"encoding/json"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// statusInterval is how often the status of a cluster is calculated while its controller waits and nodes report changes.
	statusInterval = 500 * time.Millisecond
	// maxStatusPause limits the pause after a slow calculation, which may only have waited for a CPU.
	maxStatusPause = time.Second
	// replyOverhead is the size in bytes of a reply without its lists.
	replyOverhead = 512
)

// statuses contains the status of each cluster whose controller has asked for it.
type statuses struct {
	mu       sync.Mutex
	clusters map[string]*clusterStatus
}

// clusterStatus is the last calculated status of a cluster. Each item has the revision at which it last changed, so that a
// controller gets only the changes since its last call.
type clusterStatus struct {
	mu       sync.Mutex
	revision int64
	models   map[string]*item[wire.ModelStatus]
	nodes    map[string]*item[wire.NodeProblems]
	region   wire.RegionStatus

	// What the status was calculated from. If none of these has changed, the status is up to date.
	settled bool
	set     *desiredSet
	changes int64 // progressReports.changes
	// validUntil is when the next node or mirror becomes silent. The zero time means never.
	validUntil time.Time

	notBefore time.Time // when the status may be calculated again
}

type item[T any] struct {
	value    T
	revision int64
}

// get returns the status of a cluster. It creates an empty one if necessary.
func (s *statuses) get(cluster string) *clusterStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.clusters[cluster]
	if c == nil {
		c = &clusterStatus{models: map[string]*item[wire.ModelStatus]{}, nodes: map[string]*item[wire.NodeProblems]{}}
		s.clusters[cluster] = c
	}
	return c
}

// keepOnly removes the status of all clusters for which keep returns false.
func (s *statuses) keepOnly(keep func(cluster string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for cluster := range s.clusters {
		if !keep(cluster) {
			delete(s.clusters, cluster)
		}
	}
}

// getStatus handles GET /v1/status?after=&wait=&epoch=.
func (s *Server) getStatus(w http.ResponseWriter, r *http.Request, who caller) error {
	q := r.URL.Query()
	wait, err := parseWait(q.Get("wait"))
	if err != nil {
		return err
	}
	after, err := strconv.ParseInt(q.Get("after"), 10, 64)
	if err != nil {
		return refuse(http.StatusBadRequest, "after %.40q: want the revision of the last answer, or 0", q.Get("after"))
	}
	epoch := q.Get("epoch")
	if epoch != s.epoch {
		after = 0 // the revision is from an earlier tracker
	}
	s.noteContact(false, epoch)
	end := time.NewTimer(wait)
	defer end.Stop()
	tick := time.NewTicker(statusInterval)
	defer tick.Stop()
	for last := false; ; {
		news := s.progress.nextMirrorNews()
		set := s.desired.renew(who.id.Cluster, s.cfg.Now())
		if set == nil {
			w.WriteHeader(http.StatusNoContent)
			return nil
		}
		reply, err := s.statusSince(set, after)
		if err != nil {
			return err
		}
		if reply.Revision > after || last {
			return writeJSON(w, http.StatusOK, reply)
		}
		select {
		case <-tick.C:
		case <-news: // a new model is Ready only after a mirror's word
		case <-end.C:
			last = true
		case <-s.stopped:
			last = true
		case <-r.Context().Done():
			return r.Context().Err()
		}
	}
}

// statusSince returns what has changed in the cluster of the set since a revision.
func (s *Server) statusSince(set *desiredSet, after int64) (wire.StatusReply, error) {
	c := s.statuses.get(set.cluster)
	c.mu.Lock()
	defer c.mu.Unlock()
	// Until the nodes to preload are chosen, no node counts as wanted.
	now := s.cfg.Now()
	settled, changes := s.grace.allReported(now) && !set.isUndecided(), s.progress.changes.Load()
	expired := !c.validUntil.IsZero() && now.After(c.validUntil)
	begin := time.Now()
	if (settled != c.settled || set != c.set || changes != c.changes || expired) && !begin.Before(c.notBefore) {
		refused := s.progress.refusedIn(set.cluster, s.cfg.MaxNodes)
		c.update(set, s.progress.inCluster(set.cluster), refused, s.grace.mirrorsDue(), now)
		// With 200 models on 5,000 nodes, this takes about 100 ms. A slow calculation is repeated less often, so that
		// it uses about a tenth of a CPU.
		c.notBefore = time.Now().Add(min(9*time.Since(begin)-statusInterval, maxStatusPause))
		if settled != c.settled {
			c.revision++ // so that the controller gets an answer, even if no count has changed
		}
		c.settled, c.set, c.changes = settled, set, changes
	}
	reply := wire.StatusReply{Epoch: s.epoch, Revision: c.revision, Settled: c.settled, Region: new(c.region)}
	return reply, c.addChanges(&reply, after)
}

// update calculates the status from the reports, and gives a new revision to each item that has changed. The caller holds
// c.mu.
func (c *clusterStatus) update(set *desiredSet, reports []*report, refused wire.Reporters, mirrorsDue, now time.Time) {
	before := c.region
	c.region, c.validUntil = summarizeRegion(reports, mirrorsDue, now)
	c.region.RefusedNodes = refused
	if c.region != before {
		c.revision++
	}
	models := map[string]*item[wire.ModelStatus]{}
	for _, m := range summarize(set, reports, now) {
		if c.region.NoMirror { // the reports of lost mirrors must not leave a model readable
			m.MirrorState, m.MirrorError = stateFailed, noMirrorError
		}
		previous := c.models[m.Name]
		if previous != nil {
			m.ReadyAt = steadyEstimate(previous.value.ReadyAt, m.ReadyAt, now)
		}
		models[m.Name] = updateItem(previous, m, &c.revision)
	}
	nodes := map[string]*item[wire.NodeProblems]{}
	for _, r := range reports {
		previous, problems, waits := c.nodes[r.Node], r.Problems, r.Waits
		images := set.podImagesOf(r)
		if r.isSilent(now) { // its Pods may be gone
			problems = slices.DeleteFunc(slices.Clone(problems), func(p wire.Problem) bool { return p.Model+p.Pods != "" })
			waits, images = nil, nil
		}
		if wire.IsMirror(r.Node) || previous == nil && len(problems)+len(waits)+len(images) == 0 {
			continue
		}
		node := wire.NodeProblems{Node: r.Node, Problems: problems, Waits: waits, Images: images}
		nodes[r.Node] = updateItem(previous, node, &c.revision)
	}
	c.models, c.nodes = models, nodes
}

// updateItem returns the previous item if its value has not changed, else a new item with the next revision.
func updateItem[T any](previous *item[T], value T, revision *int64) *item[T] {
	if previous != nil && reflect.DeepEqual(previous.value, value) {
		return previous
	}
	*revision++
	return &item[T]{value, *revision}
}

// steadyEstimate returns the previous estimate if the new one differs by less than 5 s, or by less than a tenth of the
// remaining time. Without this tolerance, each new estimate would count as a change. Example: with 10 minutes left, the
// estimate changes only if it moves by more than a minute.
func steadyEstimate(previous, next, now time.Time) time.Time {
	if previous.IsZero() || next.IsZero() || !previous.After(now) {
		return next
	}
	if next.Sub(previous).Abs() <= max(5*time.Second, next.Sub(now)/10) {
		return previous
	}
	return next
}

// addChanges adds the items that have changed since a revision, oldest first. If they exceed wire.MaxAnswer, the reply ends
// early, and has the revision of its last item. The caller holds c.mu.
func (c *clusterStatus) addChanges(reply *wire.StatusReply, after int64) error {
	type change struct {
		revision int64
		value    any
		add      func()
	}
	var changes []change
	for _, m := range c.models {
		if m.revision > after {
			changes = append(changes, change{m.revision, m.value, func() { reply.Models = append(reply.Models, m.value) }})
		}
	}
	for _, n := range c.nodes {
		if n.revision > after {
			changes = append(changes, change{n.revision, n.value, func() { reply.Nodes = append(reply.Nodes, n.value) }})
		}
	}
	slices.SortFunc(changes, func(a, b change) int { return int(a.revision - b.revision) })
	region, err := json.Marshal(reply.Region)
	if err != nil {
		return err
	}
	left := wire.MaxAnswer - replyOverhead - len(region)
	for i, n := range changes {
		raw, err := json.Marshal(n.value)
		if err != nil {
			return err
		}
		if left -= len(raw) + 1; left < 0 { // i is not 0: the texts are limited, so one item always fits
			reply.Revision = changes[i-1].revision
			return nil
		}
		n.add()
	}
	return nil
}

// getHolders handles GET /v1/holders?name=.
func (s *Server) getHolders(w http.ResponseWriter, r *http.Request, who caller) error {
	name := r.URL.Query().Get("name")
	if err := checkName("a model's name", name); err != nil {
		return err
	}
	if !s.grace.allReported(s.cfg.Now()) {
		return refuse(http.StatusServiceUnavailable, "the tracker was just started, and waits for the reports of the nodes: ask again in %s", allReportedAfter)
	}
	m, err := s.desired.get(who.id.Cluster).modelNamed(name)
	if err != nil {
		return err
	}
	inMemory, image := map[string]bool{}, wire.ImageID(m.Reference)
	for _, node := range s.progress.liveNodes(who.id.Cluster, s.cfg.Now()) {
		has := node.find(&m)
		_, isUnused := slices.BinarySearch(node.Unused, image)
		if has == nil && isUnused || has != nil && has.State == stateReady {
			inMemory[node.Node] = has != nil && isInMemory(has)
		}
	}
	var found wire.Holders
	left := wire.MaxAnswer - replyOverhead
	for _, node := range slices.Sorted(maps.Keys(inMemory)) {
		left -= len(node) + len(`"",`)
		switch {
		case left < 0: // the list already has thousands of nodes, which is enough
		case inMemory[node]:
			found.InMemory = append(found.InMemory, node)
		default:
			found.OnDisk = append(found.OnDisk, node)
		}
	}
	return writeJSON(w, http.StatusOK, found)
}

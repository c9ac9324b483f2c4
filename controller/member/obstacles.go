package member

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// obstacle is what keeps a model from the Pods or the preload of one node. Conditions, Events and the metric are all made
// from obstacles, whatever their reason is.
type obstacle struct {
	stuck.Cause
	node string
	pods []string // NAMESPACE/NAME; none for a preload
}

// String returns the node, the cause and the remedy.
func (o obstacle) String() string { return "node " + o.node + ": " + o.Message }

// findObstacles returns the obstacles by the name of their ModelReplica, sorted by node. Those of inline volumes have the
// name "". isEarly means that further ones may appear without any event.
func findObstacles(objects *clusterObjects, states []*replicaState, region *regionState, now time.Time) (byModel map[string][]obstacle, isEarly bool) {
	byModel, isEarly = unservedByPeers(objects, now)
	for node, problems := range region.problems {
		for _, p := range problems {
			if p.Pods != "" {
				cause := stuck.Cause{Reason: p.Reason, Message: p.Message, Needs: p.Needs}
				byModel[p.Model] = append(byModel[p.Model], obstacle{cause, node, p.PodNames()})
			}
		}
	}
	for _, s := range states {
		if found := s.stuckDownloads(); len(found) > 0 {
			byModel[s.replica.Name] = append(byModel[s.replica.Name], found...)
		}
	}
	for _, all := range byModel {
		slices.SortStableFunc(all, func(a, b obstacle) int { return cmp.Compare(a.node, b.node) })
	}
	return byModel, isEarly
}

// stuckDownloads returns the obstacles of preloads, and of downloads for Pods that have no node yet.
func (s *replicaState) stuckDownloads() (found []obstacle) {
	m, _ := s.region.modelStatus(s.replica)
	add := func(notes []wire.NodeNote, pods []string) {
		for _, n := range notes {
			if n.Reason != "" {
				cause := stuck.Cause{Reason: n.Reason, Message: n.Message, Needs: stuck.Needs(n.Reason)}
				found = append(found, obstacle{cause, n.Node, pods})
			}
		}
	}
	add(m.Failures, nil)
	add(m.FailedRequests, s.region.waitingPods[s.replica.Name])
	if s.peersLost {
		for _, node := range s.peers.notReady[:min(len(s.peers.notReady), wire.MaxNotes)] {
			found = append(found, obstacle{stuck.Because(stuck.NoPeer, "its peer is not ready"), node, nil})
		}
	}
	return found
}

// stuckProblems returns one problem for each reason that concerns Pods. Pods that wait come before those that run. The
// condition Preloaded has the obstacles of preloads.
func (s *replicaState) stuckProblems() (all []fault) {
	byReason := map[string][]obstacle{}
	for _, o := range s.stuck {
		if len(o.pods) > 0 {
			byReason[o.Reason] = append(byReason[o.Reason], o)
		}
	}
	var running []fault
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		first, others := byReason[reason][0], byReason[reason][1:]
		message := first.String()
		if len(others) > 0 {
			var nodes []string
			for _, o := range others {
				nodes = append(nodes, o.node)
			}
			message = fmt.Sprintf("node %s (also %s): %s", first.node, words.FirstOf(nodes, ", "), first.Message)
		}
		if reason == stuck.FilesDamaged || reason == stuck.RunsUnsigned {
			running = append(running, fault{reason, message})
		} else {
			all = append(all, fault{conditions.ReasonPodsStuck, message})
		}
	}
	return append(all, running...)
}

// obstacleMetric has one series for each obstacle, so that an alert can name the node and the remedy.
type obstacleMetric struct {
	desc    *prometheus.Desc
	current atomic.Pointer[map[string][]obstacle]
}

func newObstacleMetric() *obstacleMetric {
	// Prometheus attaches the controller's own node as the label node.
	return &obstacleMetric{desc: prometheus.NewDesc("shoal_model_stuck",
		"1 for each node on which Pods or a preload wait for a model without progress, "+
			"or Pods have seen damaged or unsigned files.",
		[]string{"model", "stuck_node", "reason", "remedy"}, nil)}
}

func (m *obstacleMetric) set(byModel map[string][]obstacle) { m.current.Store(&byModel) }

// Describe implements prometheus.Collector.
func (m *obstacleMetric) Describe(ch chan<- *prometheus.Desc) { ch <- m.desc }

// Collect implements prometheus.Collector. It has at most wire.MaxNotes series for each model.
func (m *obstacleMetric) Collect(ch chan<- prometheus.Metric) {
	byModel := m.current.Load()
	if byModel == nil {
		return
	}
	for model, all := range *byModel {
		sent := map[[2]string]bool{}
		for _, o := range all {
			if key := [2]string{o.node, o.Reason}; !sent[key] && len(sent) < wire.MaxNotes {
				sent[key] = true
				ch <- prometheus.MustNewConstMetric(m.desc, prometheus.GaugeValue, 1, model, o.node, o.Reason, stuck.Remedy(o.Reason))
			}
		}
	}
}

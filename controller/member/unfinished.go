package member

import (
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/rendezvous"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file brings the finished layers of announced models to nodes (ADR 37).

// unfinishedTables are the file tables that the tracker has got, by model.
type unfinishedTables struct {
	byModel map[string]digest.Digest
	changed time.Time
}

// update takes the tables of the announcements, as rarely as the images of Pods. It reports whether a change has to
// wait for the next call.
func (t *unfinishedTables) update(o *clusterObjects, announced []announcedModel, now time.Time) (postponed bool) {
	byModel := map[string]digest.Digest{}
	for _, a := range announced {
		if a.Table != "" {
			byModel[a.Replica] = a.Table
		} else if last, ok := t.byModel[a.Replica]; ok { // a copy has taken over, and has written none yet
			byModel[a.Replica] = last
		}
	}
	if maps.Equal(byModel, t.byModel) {
		return false
	}
	if now.Sub(t.changed) < o.podImagesInterval() {
		return true
	}
	t.byModel, t.changed = byModel, now
	return false
}

// desired returns wire.Desired.Unfinished. requested are the nodes on which Pods are expected, by model.
func (t *unfinishedTables) desired(o *clusterObjects, announced []announcedModel, requested map[string][]string,
	policy *signature.Policy,
) (all []wire.DesiredModel) {
	nodes, left := preloadNodes{o.nodes, map[string][]string{}}, maps.Clone(t.byModel)
	for _, a := range announced {
		table, ok := left[a.Replica]
		if !ok {
			continue
		}
		delete(left, a.Replica) // the tracker refuses a set that has a name twice
		m := wire.DesiredModel{
			Name: a.Replica, Reference: a.Repository + "@" + table.String(), Login: a.login,
			Nodes: nodes.forReplica(a.replica), Requested: requested[a.Replica], SignedFor: signedFor(policy, a.replica, o.namespaces),
		}
		if a.Preload != nil {
			m.Priority = int(a.Preload.Priority)
			if count := a.Preload.NodeCount; count != nil {
				m.Nodes = o.someWithPeers(m.Name, m.Nodes, int(*count))
			}
		}
		all = append(all, m)
	}
	return all
}

// someWithPeers returns the nodes that begin a preload with a nodeCount. The tracker keeps them for the finished model.
func (o *clusterObjects) someWithPeers(model string, nodes []string, count int) []string {
	lacksPeer := o.nodesWithoutPeer()
	nodes = slices.DeleteFunc(rendezvous.Rank(model, nodes), func(node string) bool { return lacksPeer[node] })
	return nodes[:min(max(count, 0), len(nodes))]
}

// setUnfinished records the announced models and the drafts for which Pods wait.
func (w *regionWatcher) setUnfinished(announced []announcedModel, states []*replicaState) {
	claims := map[client.ObjectKey]string{}
	for _, s := range states {
		if spec := s.replica.Spec; s.awaitsDraft && len(spec.Namespaces) > 0 {
			claims[client.ObjectKey{Namespace: string(spec.Namespaces[0]), Name: spec.ClaimName}] = s.replica.Name
		}
	}
	for _, a := range announced {
		if a.ClaimName != "" && len(a.Namespaces) > 0 {
			claims[client.ObjectKey{Namespace: string(a.Namespaces[0]), Name: a.ClaimName}] = a.Replica
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unfinished = claims
}

// UnfinishedClaims implements scheduling.Region.
func (w *regionWatcher) UnfinishedClaims() map[client.ObjectKey]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.unfinished
}

// ExpectPods implements scheduling.Region.
func (w *regionWatcher) ExpectPods(pods []corev1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	isSame := func(a, b corev1.Pod) bool { return a.UID == b.UID && a.Spec.NodeName == b.Spec.NodeName }
	if !slices.EqualFunc(w.current.expected, pods, isSame) {
		w.current.expected = pods
		w.notify()
	}
}

package member

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
)

// The tracker cannot tell a node whose peer is down from a node that is not meant to run Shoal. The Pods of the peers'
// DaemonSet show the difference.

// podLabels returns the labels of the Pods of one of the chart's components.
func podLabels(component string) labels.Set {
	return labels.Set{"app.kubernetes.io/name": "shoal", "app.kubernetes.io/component": component}
}

// isPeerIn selects the peers' Pods in a namespace. With "", it selects none.
func isPeerIn(namespace string) func(*corev1.Pod) bool {
	selector := podLabels("peer").AsSelector()
	return func(p *corev1.Pod) bool { return p.Namespace == namespace && selector.Matches(labels.Set(p.Labels)) }
}

// NodeOfPeer returns the node of a Pod of the peers' DaemonSet. If the Pod is not scheduled yet, its node affinity has
// the name.
func NodeOfPeer(p *corev1.Pod) string {
	a := p.Spec.Affinity
	if p.Spec.NodeName != "" || a == nil || a.NodeAffinity == nil || a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return p.Spec.NodeName
	}
	for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		for _, f := range term.MatchFields {
			if f.Key == metav1.ObjectNameField && len(f.Values) == 1 {
				return f.Values[0]
			}
		}
	}
	return ""
}

// listPeers returns the nodes that have a peer's Pod, and whether it is ready.
func (m *reconciler) listPeers(ctx context.Context) (map[string]bool, error) {
	var pods corev1.PodList
	if err := m.peerPods.List(ctx, &pods, client.UnsafeDisableDeepCopy); err != nil {
		return nil, err
	}
	ready := make(map[string]bool, len(pods.Items))
	for i := range pods.Items {
		p := &pods.Items[i]
		node := NodeOfPeer(p)
		ready[node] = ready[node] || kube.PodIs(p, corev1.PodReady)
	}
	return ready, nil
}

// peersScaledToZero reports whether the cluster has no node for a peer at the moment, although peers have worked in it.
// That happens if peers run only in a pool that scales to zero. Its next node brings the CSI driver back, and only Pods
// that use a model cause that node. So the models have to stay Ready.
func (o *clusterObjects) peersScaledToZero() bool {
	hasHadDriver := func(r shoalv1alpha1.ModelReplica) bool {
		return r.Spec.Volume != v1alpha1.VolumeImage && apimeta.IsStatusConditionTrue(r.Status.Conditions, shoalv1alpha1.ConditionVolumesReady)
	}
	return len(o.peers) == 0 && !o.hasDriver() && slices.ContainsFunc(o.replicas, hasHadDriver)
}

// peerCount describes the peers on the nodes that may preload a model.
type peerCount struct {
	expected int32    // how many of them should preload it
	notReady []string // nodes whose Pod is not ready, sorted
}

// selectedPeers counts peers. Like preloadNodes, it caches its results by selector.
type selectedPeers struct {
	ready      map[string]bool // the result of listPeers
	bySelector map[string]peerCount
}

// among counts the peers on the candidates of r.
func (p selectedPeers) among(r *shoalv1alpha1.ModelReplica, candidates []string) peerCount {
	if len(candidates) == 0 || r.Spec.Paused { // while it is paused, only nodes that have the model are wanted
		return peerCount{}
	}
	key := fmt.Sprint(r.Spec.PreloadConfig.NodeSelector)
	count, ok := p.bySelector[key]
	if !ok {
		for _, node := range candidates {
			if ready, hasPod := p.ready[node]; hasPod {
				count.expected++
				if !ready {
					count.notReady = append(count.notReady, node)
				}
			}
		}
		p.bySelector[key] = count
	}
	if limit := r.Spec.PreloadConfig.NodeCount; limit != nil {
		count.expected = min(count.expected, *limit)
	}
	return count
}

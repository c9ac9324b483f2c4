package member

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// The tracker cannot tell a node whose peer is down from a node that is not meant to run Shoal. The Pods of the peers'
// DaemonSet show the difference.

// podLabels returns the labels of the Pods of one of the chart's components.
func podLabels(component string) labels.Set {
	return labels.Set{"app.kubernetes.io/name": "shoal", "app.kubernetes.io/component": component}
}

// addPeerCache adds a cache of the peers' Pods to a manager.
func addPeerCache(mgr ctrl.Manager, namespace string) (cache.Cache, error) {
	pods, err := cache.New(mgr.GetConfig(), cache.Options{
		HTTPClient: mgr.GetHTTPClient(), Scheme: mgr.GetScheme(), Mapper: mgr.GetRESTMapper(),
		DefaultNamespaces:    map[string]cache.Config{namespace: {}},
		DefaultLabelSelector: podLabels("peer").AsSelector(),
		DefaultTransform:     keepPeerFields,
	})
	if err != nil {
		return nil, err
	}
	return pods, mgr.Add(pods)
}

// keepPeerFields removes everything from a Pod except its node, and its condition Ready if that is true.
func keepPeerFields(o any) (any, error) {
	if p, ok := o.(*corev1.Pod); ok {
		ready := slices.DeleteFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type != corev1.PodReady || c.Status != corev1.ConditionTrue
		})
		p.ManagedFields, p.Annotations, p.OwnerReferences = nil, nil, nil
		p.Spec, p.Status = corev1.PodSpec{NodeName: NodeOfPeer(p)}, corev1.PodStatus{Conditions: ready}
	}
	return o, nil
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
	if m.peerPods != nil {
		if err := m.peerPods.List(ctx, &pods); err != nil {
			return nil, err
		}
	}
	ready := make(map[string]bool, len(pods.Items))
	for i := range pods.Items {
		p := &pods.Items[i]
		ready[p.Spec.NodeName] = ready[p.Spec.NodeName] || len(p.Status.Conditions) > 0
	}
	return ready, nil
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

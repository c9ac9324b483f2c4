package scheduling

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/internal/podview"
)

// room reads only the nodes that Pods prefer, and what is used on them. It serves one pass.
type room struct {
	cache   client.Reader
	index   string // see indexRoom
	used    usage
	counted map[types.UID]bool       // the Pods that the caller has added to used
	byHost  map[string][]corev1.Node // the nodes that were read
}

// indexRoom adds indexes with this name: of nodes by nodeLabel, and of Pods by their node.
//
//nolint:contextcheck,nolintlint // nothing waits before the manager starts
func indexRoom(mgr ctrl.Manager, name string) error {
	host := func(n client.Object) []string { return []string{n.GetLabels()[nodeLabel]} }
	return errors.Join(mgr.GetCache().IndexField(context.Background(), &corev1.Node{}, name, host),
		podview.Index(mgr, name, func(p *corev1.Pod) []string { return []string{p.Spec.NodeName} }))
}

func newRoom(cache client.Reader, index string) *room {
	return &room{cache, index, usage{}, map[types.UID]bool{}, map[string][]corev1.Node{}}
}

// preferredBy returns the nodes that Shoal lets a Pod prefer. Afterwards, r.used covers them.
func (r *room) preferredBy(ctx context.Context, pod *corev1.Pod) (all []corev1.Node, failed error) {
	weights := weightsOf(pod)
	all = make([]corev1.Node, 0, len(weights))
	for host := range weights {
		if _, known := r.byHost[host]; !known {
			failed = errors.Join(failed, r.read(ctx, host))
		}
		all = append(all, r.byHost[host]...)
	}
	return all, failed
}

func (r *room) read(ctx context.Context, host string) error {
	var nodes corev1.NodeList
	failed := r.cache.List(ctx, &nodes, client.MatchingFields{r.index: host}, client.UnsafeDisableDeepCopy)
	r.byHost[host] = nodes.Items
	for _, n := range nodes.Items {
		running, err := listRunning(ctx, r.cache, client.MatchingFields{r.index: n.Name})
		failed = errors.Join(failed, err)
		for i := range running {
			if !r.counted[running[i].UID] {
				r.used.addRunning(&running[i])
			}
		}
	}
	return failed
}

package scheduling

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/internal/podview"
)

// PodCache returns the options for Pods in the manager's cache, which all loops share. It has all
// Pods, but of most only the node, the phase, the claims and the resource requests.
func PodCache() cache.ByObject { return cache.ByObject{Transform: podview.Trim} }

// listRunning returns the Pods that have a node and have not ended. The caller must not modify them.
func listRunning(ctx context.Context, from client.Reader, options ...client.ListOption) ([]corev1.Pod, error) {
	var pods corev1.PodList
	err := from.List(ctx, &pods, append(options, client.UnsafeDisableDeepCopy)...)
	takesNoRoom := func(p corev1.Pod) bool { return p.Spec.NodeName == "" || podview.HasEnded(&p) }
	return slices.DeleteFunc(pods.Items, takesNoRoom), err
}

// liveWith selects the Pods that have a label and have not ended.
func liveWith(label, value string) func(*corev1.Pod) bool {
	return func(p *corev1.Pod) bool { return p.Labels[label] == value && !podview.HasEnded(p) }
}

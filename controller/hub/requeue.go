package hub

import (
	"context"
	"errors"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/registries"
)

// This file finds the ModelDistributions that a change concerns. It uses indexes, because a fleet has thousands of
// changes, and each must cost the same however many models there are.

// The cache finds ModelDistributions by their UID, and by the ImageKey of each of their registries.
const uidIndex, imageIndex = "uid", "image"

func addIndexes(mgr ctrl.Manager) error {
	ctx, indexer, kind := context.Background(), mgr.GetFieldIndexer(), &v1alpha1.ModelDistribution{} // it does not wait
	return errors.Join(
		indexer.IndexField(ctx, kind, uidIndex, func(o client.Object) []string { return []string{string(o.GetUID())} }),
		indexer.IndexField(ctx, kind, imageIndex, imageKeys),
	)
}

// imageKeys returns the images to which a ModelDistribution pushes. It does not modify o.
func imageKeys(o client.Object) (keys []string) {
	cached, ok := o.(*v1alpha1.ModelDistribution)
	if !ok {
		return nil
	}
	md := v1alpha1.ModelDistribution{ObjectMeta: cached.ObjectMeta, Spec: *cached.Spec.DeepCopy()}
	registries.SetDefaultRegistry(&md)
	for _, l := range registries.Locations(&md.Spec) {
		keys = append(keys, l.ImageKey())
	}
	return keys
}

// requeuer returns a function that requests a reconciliation of the object with a UID, after a delay.
func (h *reconciler) requeuer(delay time.Duration) func(types.UID) {
	return func(uid types.UID) {
		for _, r := range h.requestsFor(context.Background(), client.MatchingFields{uidIndex: string(uid)}) {
			h.enqueue(r, delay)
		}
	}
}

// enqueue requests a reconciliation. It does nothing before the controller runs, which begins with all objects.
func (h *reconciler) enqueue(r ctrl.Request, delay time.Duration) {
	if queue := h.queue.Load(); queue != nil {
		(*queue).AddAfter(r, delay)
	}
}

// affectsConflicts reports whether an update can change the result of registries.ConflictingDistribution.
func affectsConflicts(e event.UpdateEvent) bool {
	before, isDistribution := e.ObjectOld.(*v1alpha1.ModelDistribution)
	now, isDistributionToo := e.ObjectNew.(*v1alpha1.ModelDistribution)
	return !isDistribution || !isDistributionToo || before.UID != now.UID || before.Generation != now.Generation ||
		before.Status.Digest != now.Status.Digest
}

// distributionsOfSameImage returns the ModelDistributions that push to an image of o.
func (h *reconciler) distributionsOfSameImage(ctx context.Context, o client.Object) (out []ctrl.Request) {
	for _, key := range imageKeys(o) {
		out = append(out, h.requestsFor(ctx, client.MatchingFields{imageIndex: key})...)
	}
	return out
}

// conflictOf returns the result of registries.ConflictingDistribution for md, as its status may show it. Only the log
// names an object of another namespace.
func (h *reconciler) conflictOf(ctx context.Context, md *v1alpha1.ModelDistribution) (string, error) {
	if md.Status.Digest != "" {
		return "", nil
	}
	var others []v1alpha1.ModelDistribution
	for _, key := range imageKeys(md) {
		some, err := h.listDistributions(ctx, client.MatchingFields{imageIndex: key})
		if err != nil {
			return "", err
		}
		others = append(others, some...)
	}
	first := registries.ConflictingDistribution(md, others)
	if first == "" || strings.HasPrefix(first, md.Namespace+"/") {
		return first, nil
	}
	h.cfg.Log.InfoContext(ctx, "a model is refused, because another one has its image", "model", replicaName(md), "other", first)
	return "a ModelDistribution of another namespace", nil
}

// distributionsInCluster returns the ModelDistributions that a change in a cluster may concern. They include those
// that only a ModelReplica still names.
func (h *reconciler) distributionsInCluster(ctx context.Context, c clusters.Change) (out []ctrl.Request) {
	replicas := []string{c.Replica}
	if c.Replica == "" {
		out = h.requestsFor(ctx)
		replicas, _ = h.cfg.Clusters.ReplicaNames(ctx, c.Cluster) // there is another change when the cluster can be used
	}
	for _, replica := range replicas {
		if namespace, name, ok := strings.Cut(replica, "."); ok {
			out = append(out, ctrl.Request{NamespacedName: types.NamespacedName{Namespace: namespace, Name: name}})
		}
	}
	return out
}

func (h *reconciler) requestsFor(ctx context.Context, which ...client.ListOption) (out []ctrl.Request) {
	var list v1alpha1.ModelDistributionList
	if err := h.client.List(ctx, &list, append(which, client.UnsafeDisableDeepCopy)...); err != nil {
		return nil // the next periodic reconciliation finds the change
	}
	for i := range list.Items {
		out = append(out, ctrl.Request{NamespacedName: client.ObjectKeyFromObject(&list.Items[i])})
	}
	return out
}

package member

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podview"
)

// This file reports which checkpoints shoal distribute --keep may delete. That command sees no
// Pods: its user needs no right to list them, and they may be in other clusters.

func isCheckpoint(r *shoalv1alpha1.ModelReplica) bool {
	return r.Annotations[v1alpha1.CheckpointAnnotation] != ""
}

// holdsClaim is also true for a Pod that has no node yet.
func holdsClaim(p *corev1.Pod) bool { return !podview.HasEnded(p) && len(claimsOf(p)) > 0 }

// isUnusedCheckpoint reports whether r is a checkpoint whose claims no Pod holds.
func (m *reconciler) isUnusedCheckpoint(ctx context.Context, r *shoalv1alpha1.ModelReplica) (bool, error) {
	if !isCheckpoint(r) {
		return false, nil
	}
	for _, namespace := range r.Spec.Namespaces {
		pods, err := claimUsers(ctx, m.client, string(namespace), r.Spec.ClaimName)
		if err != nil || slices.ContainsFunc(pods, func(p corev1.Pod) bool { return holdsClaim(&p) }) {
			return false, err
		}
	}
	return true, nil
}

// comesOrGoes passes the events with which a Pod that matters is created or ends.
func comesOrGoes(matters func(client.Object) bool) predicate.Predicate {
	changes := predicate.NewPredicateFuncs(matters)
	changes.UpdateFunc = func(e event.UpdateEvent) bool {
		p, ok := e.ObjectNew.(*corev1.Pod)
		// If the watch was broken, a new Pod with the same name can arrive as an update.
		hasChanged := ok && (podview.HasEnded(p) || p.UID != e.ObjectOld.GetUID())
		return hasChanged && (matters(e.ObjectOld) || matters(p))
	}
	return changes
}

// namesCheckpoint reports whether a Pod names the claim of a checkpoint. A claim that is created
// later causes a pass of its own.
func (m *reconciler) namesCheckpoint(o client.Object) bool {
	// The cache may not be filled yet, and an event handler must not wait for that.
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	p, ok := o.(*corev1.Pod)
	return ok && slices.ContainsFunc(claimsOf(p), func(name string) bool {
		var claim corev1.PersistentVolumeClaim
		var r shoalv1alpha1.ModelReplica
		if m.client.Get(ctx, client.ObjectKey{Namespace: p.Namespace, Name: name}, &claim) != nil {
			return false
		}
		owner := metav1.GetControllerOf(&claim)
		return owner != nil && m.client.Get(ctx, client.ObjectKey{Name: owner.Name}, &r) == nil && isCheckpoint(&r)
	})
}

// Package podview lets all loops of the controller share the manager's one cache of Pods. Trim keeps
// that cache small. A View is an index in it, so reading a View costs nothing for other Pods.
package podview

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/source"
)

// Lister lists objects, as a View and a client do.
type Lister interface {
	List(ctx context.Context, list client.ObjectList, options ...client.ListOption) error
}

// View is the Pods that one loop needs.
type View struct {
	cache   cache.Cache
	name    string
	matches func(*corev1.Pod) bool
}

// New adds a View with a unique name to a manager. matches must depend only on the trimmed Pod.
func New(mgr ctrl.Manager, name string, matches func(*corev1.Pod) bool) (*View, error) {
	return &View{mgr.GetCache(), name, matches}, Index(mgr, name, func(p *corev1.Pod) []string {
		if matches(p) {
			return []string{name}
		}
		return nil
	})
}

// Index lets client.MatchingFields find the Pods of a manager by their keys.
//
//nolint:contextcheck,nolintlint // nothing waits before the manager starts
func Index(mgr ctrl.Manager, name string, keys func(*corev1.Pod) []string) error {
	return mgr.GetCache().IndexField(context.Background(), &corev1.Pod{}, name, func(o client.Object) []string {
		return keys(o.(*corev1.Pod)) //nolint:forcetypeassert // the index has only Pods
	})
}

// List implements Lister.
func (v *View) List(ctx context.Context, list client.ObjectList, options ...client.ListOption) error {
	return v.cache.List(ctx, list, append(options, client.MatchingFields{v.name: v.name})...)
}

// Changes returns the events of Pods that enter the View, change in it, or leave it.
func (v *View) Changes(to handler.EventHandler, only ...predicate.Predicate) source.Source {
	has := func(o client.Object) bool {
		p, ok := o.(*corev1.Pod)
		return ok && v.matches(p)
	}
	inView := predicate.NewPredicateFuncs(has)
	inView.UpdateFunc = func(e event.UpdateEvent) bool { return has(e.ObjectOld) || has(e.ObjectNew) }
	return source.Kind[client.Object](v.cache, &corev1.Pod{}, to, inView, predicate.And(only...))
}

// HasEnded reports whether a Pod will never run again.
func HasEnded(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

// IsStarting reports whether a Pod has a node and does not run yet.
func IsStarting(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodPending && p.Spec.NodeName != ""
}

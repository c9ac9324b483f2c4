package clusters

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	toolscache "k8s.io/client-go/tools/cache"
)

// watched is a cache of the objects of an engine's resource, which has no namespaces. It keeps only a summary T of each
// object, decoded once: a large fleet has tens of thousands. Callers must not modify the summaries.
type watched[T metav1.ObjectMetaAccessor] struct {
	informer toolscache.SharedIndexInformer
}

// newWatched returns a cache of the objects that a label selector selects. They are decoded as O.
func newWatched[O any, T metav1.ObjectMetaAccessor](resource dynamic.ResourceInterface, selector string, summarize func(*O) T) *watched[T] {
	informer := toolscache.NewSharedIndexInformer(&toolscache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			o.LabelSelector = selector
			return resource.List(ctx, o)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.LabelSelector = selector
			return resource.Watch(ctx, o)
		},
	}, &unstructured.Unstructured{}, 0, nil)
	// These two fail only after the informer has started. The client's transport records failed requests.
	_ = informer.SetWatchErrorHandler(func(*toolscache.Reflector, error) {})
	_ = informer.SetTransform(func(o any) (any, error) {
		u, ok := o.(*unstructured.Unstructured)
		if !ok {
			return o, nil // it is a summary already
		}
		var decoded O
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, &decoded); err != nil {
			return nil, fmt.Errorf("%s %s: %w", u.GetKind(), u.GetName(), err)
		}
		return summarize(&decoded), nil
	})
	return &watched[T]{informer: informer}
}

// run fills the cache until ctx ends. It calls changed with the name of each object that is added or deleted, or that is
// updated in a way that matters. If matters is nil, all updates do.
func (w *watched[T]) run(ctx context.Context, matters func(old, now T) bool, changed func(name string)) {
	tell := onEachEvent(changed)
	_, err := w.informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { tell.OnAdd(o, false) },
		UpdateFunc: func(old, now any) {
			before, isSummary := old.(T)
			if after, isSummaryToo := now.(T); matters == nil || !isSummary || !isSummaryToo || matters(before, after) {
				tell.OnUpdate(old, now)
			}
		},
		DeleteFunc: tell.OnDelete,
	})
	if err != nil { // only an informer that has stopped takes no handler
		return
	}
	w.informer.RunWithContext(ctx)
}

func (w *watched[T]) hasSynced() bool { return w.informer.HasSynced() }

func (w *watched[T]) get(name string) (summary T, ok bool) {
	o, _, _ := w.informer.GetStore().GetByKey(name) // never fails
	summary, ok = o.(T)
	return summary, ok
}

func (w *watched[T]) has(name string) bool {
	_, ok := w.get(name)
	return ok
}

func (w *watched[T]) isEmpty() bool { return len(w.informer.GetStore().ListKeys()) == 0 }

func (w *watched[T]) list() (all []T) {
	for _, o := range w.informer.GetStore().List() {
		if summary, ok := o.(T); ok {
			all = append(all, summary)
		}
	}
	return all
}

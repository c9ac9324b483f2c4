package clusters

import (
	"context"
	"fmt"

	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"
)

// Change is a change of a cluster, or of a ModelReplica in it.
type Change struct {
	Cluster string
	Replica string // name of the ModelReplica; "": the cluster itself has changed
}

// Source returns an event source for a controller. requests returns what to reconcile after a change. It is called from
// the goroutines of the Inventory, and must not block. A queue contains each request only once, so a slow reconciler
// does not cause memory to grow.
//
// The controller starts only after the Secrets have been read. Otherwise all clusters would look as if they had been
// removed.
func (i *Inventory) Source(requests func(context.Context, Change) []reconcile.Request) source.SyncingSource {
	return changes{inventory: i, requests: requests}
}

type changes struct {
	inventory *Inventory
	requests  func(context.Context, Change) []reconcile.Request
}

// listener is a queue that receives the requests for changes.
type listener struct{ notify func(Change) }

// Start implements source.Source.
func (s changes) Start(ctx context.Context, queue workqueue.TypedRateLimitingInterface[reconcile.Request]) error {
	l := &listener{notify: func(c Change) {
		for _, r := range s.requests(ctx, c) {
			queue.Add(r)
		}
	}}
	i := s.inventory
	i.mu.Lock()
	i.listeners[l] = true
	known := i.listLocked()
	i.mu.Unlock()
	context.AfterFunc(ctx, func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		delete(i.listeners, l)
	})
	for _, c := range known { // cover changes that happened before this call
		l.notify(Change{Cluster: c.Name})
	}
	return nil
}

// WaitForSync implements source.SyncingSource.
func (s changes) WaitForSync(ctx context.Context) error {
	select {
	case <-s.inventory.synced:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("the Secrets that describe clusters in namespace %s have not been read yet: %w", s.inventory.cfg.Namespace, ctx.Err())
	}
}

// notify notifies all listeners. The caller must not hold mu, because listeners call the Inventory.
func (i *Inventory) notify(c Change) {
	i.mu.RLock()
	var all []*listener
	for l := range i.listeners {
		all = append(all, l)
	}
	i.mu.RUnlock()
	for _, l := range all {
		l.notify(c)
	}
}

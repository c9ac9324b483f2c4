package clusters

import (
	"context"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"
)

// Change is a change of a cluster, or of a ModelReplica in it.
type Change struct {
	Cluster string // "": the state of the engine has changed
	Replica string // name of the ModelReplica; "": the cluster itself has changed
}

// BatchTime is how long a reconciliation waits after a change in a cluster. The clusters of a model change at about the
// same time, and a reconciliation for each of them would make the hub's work grow with the square of their number.
const BatchTime = 100 * time.Millisecond

// Source returns an event source for a controller. requests returns what to reconcile after a change. It is called from
// the goroutines of the Inventory, and must not block. A queue contains each request only once, so a slow reconciler
// does not cause memory to grow.
//
// The controller starts only after the clusters have been listed. Otherwise they would look as if they had been removed.
// It also gives them a moment to answer, so that a restart of the hub changes no status.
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
			queue.AddAfter(r, BatchTime)
		}
	}}
	i := s.inventory
	i.mu.Lock()
	i.listeners[l] = true
	i.mu.Unlock()
	context.AfterFunc(ctx, func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		delete(i.listeners, l)
	})
	for _, c := range i.List() { // cover changes that happened before this call
		l.notify(Change{Cluster: c.Name})
	}
	return nil
}

// connectTime is how long a controller waits at its start for clusters that have not answered yet. One that hangs must
// not delay the others for long.
const connectTime = 10 * time.Second

// WaitForSync implements source.SyncingSource.
func (s changes) WaitForSync(ctx context.Context) error {
	select {
	case <-s.inventory.listed:
	case <-ctx.Done():
		return fmt.Errorf("the list of clusters has not been read yet: %w", ctx.Err())
	}
	_ = wait.PollUntilContextTimeout(ctx, 50*time.Millisecond, connectTime, true, func(context.Context) (bool, error) {
		return !slices.ContainsFunc(s.inventory.List(), func(c Cluster) bool { return c.Err != nil && c.Err.Reason == Connecting }), nil
	})
	return ctx.Err()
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

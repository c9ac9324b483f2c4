package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/shoal-project/shoal/test/cluster"
)

// overlap replaces t.Parallel in a top-level test that mostly waits. A test that does not call it has the
// machine to itself. Tests need that if they fill its memory or a disk, keep its CPUs busy, or race against
// a transfer.
func overlap(t *testing.T) { turns.await(t, false) }

// overlapFirst is overlap for the longest tests. If they started last, they would end alone.
func overlapFirst(t *testing.T) { turns.await(t, true) }

var turns queue

// queue lets a few tests run at a time. Unlike package testing, it starts them in a fixed order.
type queue struct {
	mu      sync.Mutex
	free    int
	waiting []chan struct{}
}

// await returns when it is the test's turn. It needs no deadline, because the tests before it have theirs.
func (q *queue) await(t *testing.T, first bool) {
	turn := make(chan struct{})
	q.mu.Lock()
	if first {
		q.waiting = slices.Insert(q.waiting, 0, turn)
	} else {
		q.waiting = append(q.waiting, turn)
	}
	q.mu.Unlock()
	t.Parallel() // returns when all other tests have ended or are in the queue
	q.admit(0)
	<-turn
	began := time.Now()
	t.Cleanup(func() {
		t.Logf("%s took %.0f s without the wait for its turn", t.Name(), time.Since(began).Seconds())
		q.admit(1)
	})
}

// admit adds free turns, and starts as many tests as there are.
func (q *queue) admit(more int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.free += more; q.free > 0 && len(q.waiting) > 0; q.free-- {
		close(q.waiting[0])
		q.waiting = q.waiting[1:]
	}
}

// startInFreeSlot starts a world in the first slot that no other world has. The slots' locks decide,
// so the tests of several checkouts can run at the same time.
func startInFreeSlot(ctx context.Context, cfg cluster.Config) (*cluster.World, error) {
	for slot := range cluster.Slot(cluster.Slots) {
		cfg.Slot = slot
		w, err := cluster.New(ctx, cfg)
		if !errors.Is(err, cluster.ErrBusy) {
			return w, err
		}
	}
	return nil, fmt.Errorf("all %d slots are in use: %w", cluster.Slots, cluster.ErrBusy)
}

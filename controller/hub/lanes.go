package hub

import (
	"context"
	"fmt"

	apimeta "k8s.io/apimachinery/pkg/api/meta"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/concurrent"
)

// Operations of one kind queue in three lanes, each with its own slots. So work for which a Pod waits is never
// behind other work, and neither is a person's model behind packings whose Pods run already.

type lane int

const (
	laneOrdinary lane = iota
	// laneAwaited is for a model for which a Pod waits. It is wide, so that such models share the link.
	laneAwaited
	// laneServed is for a model whose Pods have files: its draft, or the image before a refresh.
	laneServed
	lanes
)

// parallelAwaited is the width of laneAwaited. Each transfer takes 24 MiB of memory or more.
const parallelAwaited = 32

// laneOf returns the lane of md's packing and copies.
func laneOf(md *v1alpha1.ModelDistribution, o observed) lane {
	isReady := apimeta.IsStatusConditionTrue(md.Status.Conditions, v1alpha1.ConditionReady)
	switch {
	case o.draft.state == shoalv1alpha1.DraftDelivered, o.refresh != "" && o.packed != "":
		return laneServed
	case isReady || !o.deleting.IsZero():
		return laneOrdinary
	case o.isForPods, o.hasWaitingPod:
		return laneAwaited
	}
	return laneOrdinary
}

// setLane says in which lane an operation queues. If it waits already, it changes at once.
func (o *operations) setLane(key operationKey, l lane) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if op := o.ensureLocked(key); op.lane != l {
		op.lane = l
		concurrent.Wake(op.laneChanged)
	}
}

// enter waits for a slot in the operation's lane.
func (o *operations) enter(ctx context.Context, op *operation) (leave func(), err error) {
	for {
		o.mu.Lock()
		slots := o.slots[op.lane]
		if len(slots) == cap(slots) {
			op.Queue = describeQueue(op.lane, cap(slots))
		}
		o.mu.Unlock()
		select {
		case slots <- struct{}{}:
			return func() { <-slots }, nil
		case <-op.laneChanged:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func describeQueue(l lane, width int) string {
	others := [lanes]string{
		laneOrdinary: "for which no Pod waits", laneAwaited: "for which Pods wait, too", laneServed: "whose Pods have their files already",
	}
	return fmt.Sprintf("it is in the queue of the models %s. Shoal works on %d of them at a time", others[l], width)
}

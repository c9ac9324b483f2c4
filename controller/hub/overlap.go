package hub

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/retry"
)

// This file keeps copies off the way of a model to its nodes. They use the link of the first registry while the model is
// still being packed, and leave it to the nodes afterwards.

// startCopyingAhead starts the operations of todo.copyAhead, and cancels all others. Their errors appear in no status:
// the copy of the image sends whatever is missing, and reports its own.
func (h *reconciler) startCopyingAhead(md *v1alpha1.ModelDistribution, o observed, todo actions) {
	h.aheads.cancelUnwanted(md.UID, func(name string) bool {
		return slices.ContainsFunc(todo.copyAhead, func(i int) bool { return o.locations[i].Reference() == name })
	})
	packingNow := func() (packing.Progress, bool) {
		s := h.packs.state(operationKey{md.UID, packOperation})
		return s.Progress, s.Running
	}
	if progress, running := packingNow(); !running || progress.WaitsFor != "" {
		return
	}
	for _, i := range todo.copyAhead {
		task := packing.CopyTask{
			Namespace: md.Namespace, To: o.locations[i], From: []registries.Location{o.locations[todo.pack]}, StateDir: h.stateDir(md),
		}
		input := fmt.Sprint(task, packInput(&md.Spec), o.packing.Tries)
		h.aheads.ensureStarted(operationKey{md.UID, task.To.Reference()}, input, func(ctx context.Context, report func(packing.Progress)) (any, error) {
			err := h.packer.CopyAhead(ctx, task, packingNow, report)
			if err != nil && ctx.Err() == nil {
				h.cfg.Log.Info("layers are copied only after the packing", "model", replicaName(md), "registry", task.To.Host, "error", err)
			}
			return nil, err
		})
	}
}

const (
	// maxYield is how long after it first had to wait a copy stops yielding. A stalled download must not keep a model from its
	// other registries, and registries delete unfinished uploads after a while.
	maxYield = 10 * time.Minute
	// yieldInterval is how often a copy checks whether it may go on.
	yieldInterval = 100 * time.Millisecond
)

// setYields says whether an operation should pause.
func (o *operations) setYields(key operationKey, yields bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byKey[key] == nil {
		o.byKey[key] = &operation{}
	}
	o.byKey[key].yields = yields
}

// newYielder returns a function for one run of an operation. It returns when the run may go on.
func (o *operations) newYielder(key operationKey) func(ctx context.Context) error {
	end := sync.OnceValue(func() time.Time { return time.Now().Add(maxYield) })
	mustWait := func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		op := o.byKey[key]
		op.Yielding = op.yields && time.Now().Before(end())
		return op.Yielding
	}
	return func(ctx context.Context) error {
		for mustWait() {
			if err := retry.Sleep(ctx, yieldInterval); err != nil {
				return err
			}
		}
		return nil
	}
}

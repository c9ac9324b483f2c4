package hub

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/retry"
)

// This file keeps copies off the way of a model to its nodes. They use the link of the first registry while the model is
// still being packed, and leave it to the nodes afterwards.

// startCopyingAhead starts the operations of todo.copyAhead. Their errors appear in no status: the copy of the image sends
// whatever is missing, and reports its own.
func (h *reconciler) startCopyingAhead(md *v1alpha1.ModelDistribution, o observed, todo actions) {
	h.aheads.cancelUnwanted(md.UID, func(name string) bool { return todo.wantsAheadOperation(name, o) })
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
		key := operationKey{md.UID, task.To.Reference()}
		task.Wait = h.copies.newYielder(key)
		h.aheads.ensureStarted(key, input, func(ctx context.Context, report func(packing.Progress)) (any, error) {
			task.Meter = h.aheads.gaugesOf(key).meter
			err := h.packer.CopyAhead(ctx, task, packingNow, report)
			if err != nil && ctx.Err() == nil {
				h.cfg.Log.Info("layers are copied only after the packing", "model", replicaName(md), "registry", task.To.Host, "error", err)
			}
			return nil, err
		})
	}
}

// wantsAheadOperation reports whether an operation of reconciler.aheads is still wanted. After the packing, an active one
// finishes the layers that it has begun: what is on its way would be read and sent again. One that waits for a slot would
// only delay the copy.
func (todo actions) wantsAheadOperation(name string, o observed) bool {
	return slices.ContainsFunc(todo.copyAhead, func(i int) bool { return o.locations[i].Reference() == name }) ||
		slices.ContainsFunc(todo.copy, func(c copyTask) bool {
			return o.locations[c.to].Reference() == name && o.registries[c.to].ahead.Active
		})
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
	o.ensureLocked(key).yields = yields
}

// newYielder returns a function that returns when the work for an operation may go on. Work that comes before a run uses
// up the same maxYield.
func (o *operations) newYielder(key operationKey) func(ctx context.Context) error {
	mustWait := func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		op := o.byUID[key.uid][key.name]
		if op == nil {
			return false
		}
		if op.yields && op.yieldsUntil.IsZero() {
			op.yieldsUntil = time.Now().Add(maxYield)
		}
		op.Yielding = op.yields && time.Now().Before(op.yieldsUntil)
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

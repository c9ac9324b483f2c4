package hub

import (
	"context"
	"errors"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
)

// A registry can lose a part of an image and keep its tag. Checking the tag costs one request, and
// checking the parts about two for each layer. This file decides when a copy checks the parts.

const (
	// rechecksPerFullCheck makes that once an hour by default, while nobody reports trouble.
	rechecksPerFullCheck = 6
	// minDoubtPause limits the checks that clusters can cause with changing reports.
	minDoubtPause = 30 * time.Second
)

// doubts are the signs that a registry may have lost something. The zero value means none.
type doubts struct {
	mirrorFails, podsStuck, preloadFails, copyFails bool
}

func doubtsOf(o observed) (d doubts) {
	for _, c := range o.clusters {
		if !unreadableSince(c.replica).IsZero() {
			d.mirrorFails = true
		}
		if c.condition(shoalv1alpha1.ConditionHealthy).Reason == conditions.ReasonPodsStuck {
			d.podsStuck = true
		}
		preloaded := c.condition(shoalv1alpha1.ConditionPreloaded)
		if preloaded.Status == metav1.ConditionFalse && conditions.NeedsAction(preloaded.Reason) {
			d.preloadFails = true
		}
	}
	// The first try for a new image fails anyway, because no registry is known to have it yet.
	d.copyFails = slices.ContainsFunc(o.registries, func(r observedRegistry) bool {
		return r.copy.Tries > 1 && errors.Is(r.copy.Err, packing.ErrImageLost)
	})
	return d
}

// copyResult is the result of the operation that makes sure that a registry has the image.
type copyResult struct {
	packing.CopyResult
	parts packing.Parts
	// wholeAt is when the registry was last seen to have all parts.
	wholeAt time.Time
	// doubts are those at the beginning of the run.
	doubts doubts
	// contents and recordErr are from writeRecord. The error does not fail the operation, because Pods need no record.
	contents  record.Contents
	recordErr error
}

// checkSoonIfDoubted moves the next run of a copy forward if the doubts have changed since the last.
func (h *reconciler) checkSoonIfDoubted(key operationKey, o observed) {
	if last, ok := h.copies.state(key).Result.(copyResult); ok && last.doubts != doubtsOf(o) {
		h.copies.hurry(key, minDoubtPause)
	}
}

// ensureImage is a run of the copy with this key.
func (h *reconciler) ensureImage(
	ctx context.Context, key operationKey, o observed, task packing.CopyTask, report func(packing.Progress),
) (_ copyResult, err error) {
	last := h.copies.state(key)
	result, _ := last.Result.(copyResult)
	result.doubts = doubtsOf(o)
	isDoubted := result.doubts != doubts{}
	isDue := o.now.Sub(result.wholeAt)/rechecksPerFullCheck >= h.cfg.RecheckInterval
	if !last.Succeeded || isDoubted || isDue {
		task.Parts, result.wholeAt = &result.parts, o.now
	}
	for i, l := range o.locations {
		_, isDamaged := errors.AsType[*packing.DamageError](o.registries[i].copy.Err)
		switch {
		case l == task.To || slices.Contains(task.From, l):
		case isDamaged && last.Err != nil: // the target may have the rest, and lack only its index
			task.From = append(task.From, l)
		default:
			task.Others = append(task.Others, l)
		}
	}
	result.CopyResult, err = h.packer.EnsureImage(ctx, task, report)
	return result, err
}

// describeLoss says what a registry lacks. whole is the text for the loss of the whole image.
func describeLoss(err error, whole string) string {
	if damage, ok := errors.AsType[*packing.DamageError](err); ok {
		return conditions.OneLine(damage)
	}
	return whole
}

package hub

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
)

// Package byname gives a model without Pods the IdleAnnotation. If something needs its room, the hub frees it (ADR 42):
//
//  1. It checks that the source can still send every part.
//  2. One write of the status moves the image from status.digest to status.recorded.
//  3. The ModelReplica goes, and with it the claim and the copies on nodes.
//  4. The hub checks the source again, saves record and signatures, and deletes the tags.
//
// The annotation can go at any step. The object then gets its image back (adopt.go). If only the
// need for room goes, step 4 waits for the next one.

const idleOperation = "idle"

// observedIdle is how far an object is with these steps.
type observedIdle struct {
	// wanted means that the hub should free it, begun that step 2 is done, and freed that all are.
	wanted, begun, freed bool
	// sleeps means that it is past step 2 and could be freed, whether or not that is wanted now.
	sleeps bool
	// obstacle is why it is not freed, or "".
	obstacle string
}

// idleResult is the result of the operation for steps 1 and 4.
type idleResult struct {
	image v1alpha1.PackedImage
	// isSpared means that step 4 has found the image, and that nothing needs its room.
	freed, isSpared bool
	// sourceErr is no error of the operation, which would ask a lost source every minute.
	sourceErr error
}

// observeIdle sets o.idle. After step 2, no cluster is chosen.
func (o *observed) observeIdle(md *v1alpha1.ModelDistribution, op operationState) {
	idle, request, image := &o.idle, md.Annotations[v1alpha1.IdleAnnotation], record.ImageOf(md)
	if op.Running {
		o.packingWaitsFor = cmp.Or(o.packingWaitsFor, "the registry is still freeing the model")
	}
	if request == "" || image.Revision == "" || !o.deleting.IsZero() {
		return
	}
	idle.begun, idle.obstacle = o.packed == "", whyNeverIdle(md)
	worth := worthOfPresent(md, *o)
	idle.wanted = worth.goes(o.inTheWay[imageKey{md.UID, image.Digest, false}])
	idle.sleeps = idle.begun && worth != needed
	result, _ := op.Result.(idleResult)
	switch {
	case !idle.wanted:
	case op.Err != nil:
		idle.obstacle = conditions.OneLine(op.Err)
	case result.sourceErr != nil:
		idle.obstacle = "it could not be packed again: " + conditions.OneLine(result.sourceErr)
	case !op.Succeeded:
		idle.obstacle = md.Status.NotFreed // this process has not checked yet
	}
	if !idle.begun {
		return
	}
	idle.freed = result.freed || (md.Status.Phase == v1alpha1.PhaseIdle && !result.isSpared)
	o.clusters = slices.DeleteFunc(o.clusters, func(c observedCluster) bool { return !c.hasReplica })
	for i := range o.clusters {
		o.clusters[i].chosen = false
	}
}

// startIdling runs step 1 or step 4.
func (h *reconciler) startIdling(md *v1alpha1.ModelDistribution, o observed) {
	mayWriteTag := h.packs.isRunning(md.UID) || h.copies.isRunning(md.UID)
	isStillUsed := len(o.clusters) > 0 || mayWriteTag
	if o.idle.begun && isStillUsed {
		return
	}
	work := func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		result := idleResult{image: record.ImageOf(md)}
		err := h.withStore(ctx, md, onlyLocation(md), func(s record.Store) error {
			return h.freeIdle(ctx, md, s, o.idle.wanted, &result)
		})
		return result, err
	}
	input := fmt.Sprint(o.idle.begun, o.idle.wanted, record.Of(md), sources.SecretName(&md.Spec.ModelSource))
	h.holds.ensureStarted(operationKey{md.UID, idleOperation}, input, h.rereadSecretsOnError(md.Namespace, work))
}

func (h *reconciler) freeIdle(ctx context.Context, md *v1alpha1.ModelDistribution, s record.Store, isWanted bool, result *idleResult) error {
	image, task := result.image, packing.NewTask(md, onlyLocation(md))
	isStored, err := s.Has(ctx, image.Digest)
	if err != nil {
		return err
	}
	if result.isSpared = isStored && !isWanted; isStored && isWanted {
		result.sourceErr = h.packer.CheckRepackable(ctx, task, image)
	}
	if isPacked(md) {
		return nil
	}
	if _, err := h.writeRecord(ctx, md, task.To); err != nil || result.sourceErr != nil || result.isSpared {
		return err
	}
	if isStored {
		if err := s.SaveSignatures(ctx, image.Digest); err != nil {
			return err
		}
	}
	if err := s.Release(ctx, image.Digest); err != nil {
		return err
	}
	result.freed = true
	if isInFleet(md) {
		return h.packer.FreeInFleet(ctx, task)
	}
	all, err := h.listDistributions(ctx, client.InNamespace(md.Namespace))
	if err != nil || len(sharersOf(md, all)) > 0 {
		return err
	}
	if err := h.packer.DeleteTags(ctx, md.Namespace, []registries.Location{task.To}); err != nil {
		return err
	}
	return s.Repo.EndReservation(ctx, task.To.Tag) // of a packing whose Pod has gone
}

// recordIdling takes step 2 if step 1 has succeeded, and nothing has changed since.
func recordIdling(md *v1alpha1.ModelDistribution, op operationState) {
	result, _ := op.Result.(idleResult)
	isChecked := op.Succeeded && result.sourceErr == nil && result.image == record.ImageOf(md)
	isWanted := md.Annotations[v1alpha1.IdleAnnotation] != "" && whyNeverIdle(md) == "" && pendingRefresh(md) == ""
	if s := &md.Status; isPacked(md) && isChecked && isWanted {
		s.Recorded = &result.image
		s.Digest, s.FirstImage, s.PackingRules, s.Bytes = "", "", 0, 0
	}
}

// describeIdle corrects a status that would say that the model waits for its packing.
func (w conditionWriter) describeIdle() {
	idle := w.o.idle
	w.status.NotFreed = conditions.Shorten(idle.obstacle)
	if !idle.begun {
		return
	}
	w.status.Revision = w.status.Recorded.Revision
	w.status.Packing, w.status.Warnings, w.status.LeftOut, w.status.Verified = nil, nil, "", ""
	w.status.SourceEndpoint = ""
	message := "no Pod uses the model. The next one gets the revision " + w.status.Revision
	w.set(v1alpha1.ConditionPackaged, false, conditions.ReasonIdle, message)
	// With a Ready that is false, GitOps tools would wait for ever. With one that is true, Pods would not wait.
	apimeta.RemoveStatusCondition(&w.status.Conditions, v1alpha1.ConditionReady)
	if idle.freed {
		w.status.Phase = v1alpha1.PhaseIdle
	}
}

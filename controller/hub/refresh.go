package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/docker/go-units"
	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// A refresh moves a model that Pods have named to the present files of its source (ADR 36):
//
//  1. The hub takes a hold: a second tag for the present image.
//  2. It packs the source as for a new object, which moves the tag. Status and clusters still have the old image.
//  3. One write of the status records the new image, and answers the request.
//  4. When nodes would accept the new image, the ModelReplica is replaced (member/handover.go).
//  5. The old image stays for its Pods, and for an undo (earlier.go).
//
// An undo is a refresh to an earlier image. For an idle model, step 2 only names the revision.

const (
	holdOperation = "hold"
	// A refresh is given up after maxRefreshTries failures in a row. The pauses between maxTriesForRoom tries last over
	// a minute, in which a namespace's unused models make room.
	maxRefreshTries, maxTriesForRoom = 4, 8
)

// pendingRefresh returns the request that the hub has to answer, or "".
func pendingRefresh(md *v1alpha1.ModelDistribution) string {
	request := md.Annotations[v1alpha1.RefreshAnnotation]
	hasImage := isPacked(md) || md.Status.Recorded != nil
	if request == md.Status.Refreshed || !hasImage || !md.DeletionTimestamp.IsZero() {
		return ""
	}
	return request
}

func isUndo(request string) bool { return strings.HasPrefix(request, v1alpha1.UndoPrefix) }

// refresh is step 2. status is that of the object.
func (r packRun) refresh(ctx context.Context, status *v1alpha1.ModelDistributionStatus) (packResult, error) {
	switch {
	case isUndo(r.o.refresh): // answerRefresh has checked that there is an earlier image
		return r.undo(ctx, status.Earlier[0])
	case r.o.packed != "":
		return r.refreshImage(ctx, v1alpha1.PackedImage{Revision: status.Revision, Digest: status.Digest, PackingRules: status.PackingRules})
	}
	next, err := r.packer.NextImage(ctx, r.task())
	// For a model that Pods wait for, the recorded digest may be just what the source no longer gives.
	if r.o.idle.begun && packing.IsSameChoice(next, *status.Recorded) {
		next = *status.Recorded
	}
	return packResult{next: &next}, err
}

// refreshImage packs the present files, unless a bucket still has those of the image. With new ETags, the
// packing would recognize no layer, and take room for all of them from other images.
func (r packRun) refreshImage(ctx context.Context, present v1alpha1.PackedImage) (packResult, error) {
	if same, ok := r.findInBucket(ctx, present); ok {
		if result, err := r.packer.Adopt(ctx, r.task(), same); err == nil {
			return packResult{Result: result, into: r.location()}, nil
		}
	}
	return r.packPresent(ctx)
}

// findInBucket returns an image with the present revision of its bucket, if packing that would give the same files.
func (r packRun) findInBucket(ctx context.Context, image v1alpha1.PackedImage) (_ v1alpha1.PackedImage, ok bool) {
	if !isOfListing(r.md, image.Revision) {
		return image, false
	}
	limited, cancel := context.WithTimeout(ctx, sourceTime) // a Job may reach a source that the hub does not
	defer cancel()
	next, err := r.packer.NextImage(limited, r.task())
	if err == nil && next.Revision != image.Revision {
		image, err = r.packer.FindRevision(ctx, r.task(), image, r.report)
	}
	return image, err == nil && packing.IsSameChoice(next, image)
}

// isOfListing reports whether a revision of md only stands for a list of files, and is no commit or image.
func isOfListing(md *v1alpha1.ModelDistribution, revision string) bool {
	return md.Spec.ModelSource.Image == nil && strings.HasPrefix(revision, "sha256:")
}

func (r packRun) undo(ctx context.Context, to v1alpha1.EarlierImage) (result packResult, err error) {
	if isIdle := r.o.packed == ""; isIdle {
		if to.Freed {
			r.md.Spec.MaxBytes = nil // it needs no room yet
			to.PackedImage, err = r.findRevision(ctx, to.PackedImage)
		}
		return packResult{next: &to.PackedImage}, err
	}
	result, _, err = r.bringBack(ctx, to.PackedImage)
	if err == nil && !result.is(to.PackedImage) {
		err = packing.ErrSourceDiffers
	}
	if err != nil {
		return result, fmt.Errorf("go back to %s: %w", to.Revision, err)
	}
	return r.withSignatures(ctx, result)
}

// packKey names md's packing. Each refresh has its own, so that it never gets the result of an earlier one.
func packKey(md *v1alpha1.ModelDistribution) operationKey {
	return operationKey{md.UID, packOperation + pendingRefresh(md)}
}

// answerRefresh reports whether the pending refresh has ended, and then notes that in the status. After a success, it
// removes the old image from the status.
func answerRefresh(md *v1alpha1.ModelDistribution, pack, hold operationState) bool {
	request, problem := pendingRefresh(md), ""
	size, needsRoom := errors.AsType[*packing.SizeError](pack.Err)
	switch {
	case request == "":
		return false
	case pack.Succeeded:
		md.Status.Digest = ""
		apimeta.RemoveStatusCondition(&md.Status.Conditions, v1alpha1.ConditionSigned)
	case !followsSource(md):
		problem = "only a model that Pods have named can move, and only in the registry that Shoal has chosen: " +
			"create a ModelDistribution with another modelVersion"
	case md.Spec.Paused:
		problem = pausedMessage
	case isUndo(request) && len(md.Status.Earlier) == 0:
		problem = "it has had no other revision"
	case !isUndo(request) && len(md.Status.Earlier) >= record.MaxEarlier:
		problem = fmt.Sprintf("it has %d earlier revisions: restart the Pods that status.earlier names", record.MaxEarlier)
	case builtin.IsFull(pack.Err) && pack.Tries < maxTriesForRoom:
		return false
	case needsRoom && pack.Tries >= maxTriesForRoom:
		problem = "the source now has " + units.BytesSize(float64(size.Bytes)) + ", which exceeds spec.maxBytes: " +
			"raise Shoal's chart value byName.maxSize, or end Pods with other models"
	case !needsRoom && max(pack.Tries, hold.Tries) >= maxRefreshTries:
		problem = conditions.Shorten(conditions.OneLine(cmp.Or(hold.Err, pack.Err)))
	default:
		return false
	}
	md.Status.Refreshed, md.Status.RefreshError = request, problem
	return true
}

// observeRefresh delays the packing until the hold is taken, and the clusters until the new image is signed.
func (o *observed) observeRefresh(md *v1alpha1.ModelDistribution, hold operationState) {
	o.refresh = pendingRefresh(md)
	if o.refresh != "" && hold.Result != o.refresh {
		o.packingWaitsFor = cmp.Or(o.packingWaitsFor, "the registry has not secured the present image yet")
	}
	if md.Status.Refreshed == "" || !followsSource(md) || !o.signatures.enforced() {
		return
	}
	answer := o.registries[0].signatures.answer
	mayBeRefused := !answer.known || answer.refusedBy.Enforced()
	for i, c := range o.clusters {
		if c.otherImage && !c.replicaEnds() && mayBeRefused {
			c.otherImage, c.upToDate, c.keepsOldImage = false, true, true
			o.clusters[i] = c
		}
	}
}

// needsHold reports whether a cluster may need an image that loses or has lost its tag.
func needsHold(o observed) (needed bool) {
	for _, c := range o.clusters {
		isSilent := c.hasReplica && c.replica == nil
		needed = needed || c.otherImage || c.keepsOldImage || isSilent
	}
	return needed || o.refresh != ""
}

// startHolding starts and cancels the operations that keep and free the images of a model that Pods have named,
// and the check of a new endpoint.
func (h *reconciler) startHolding(md *v1alpha1.ModelDistribution, o observed) {
	wanted := map[string]bool{endpointOperation: o.endpoint.before != nil}
	if canWrite := o.builtIn.answers || isInFleet(md); canWrite && followsSource(md) && o.deleting.IsZero() {
		isPastRefresh := md.Status.Refreshed != "" && !needsHold(o)
		wanted[holdOperation] = o.refresh != "" || isPastRefresh
		wanted[tidyOperation], wanted[idleOperation] = len(md.Status.Earlier) > 0, o.idle.wanted || o.idle.sleeps
	}
	h.holds.cancelUnwanted(md.UID, func(name string) bool { return wanted[name] })
	if wanted[holdOperation] {
		h.startHold(md, o.refresh)
	}
	if wanted[tidyOperation] {
		h.startTidying(md, o)
	}
	if wanted[idleOperation] {
		h.startIdling(md, o)
	}
	if wanted[endpointOperation] {
		h.startCheckingEndpoint(md, o)
	}
}

// startHold takes the hold for a request, which is also its result. Without a request, it calls endOldHold.
func (h *reconciler) startHold(md *v1alpha1.ModelDistribution, request string) {
	h.holds.ensureStarted(operationKey{md.UID, holdOperation}, request, func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		return request, h.withStore(ctx, md, onlyLocation(md), func(s record.Store) error {
			if request == "" {
				return endOldHold(ctx, s.Repo, md)
			}
			return s.Keep(ctx, record.ImageOf(md).Digest)
		})
	})
}

// endOldHold removes the reservation or tag with which release 0.4.0 kept an image during a refresh.
func endOldHold(ctx context.Context, repo *registry.Repository, md *v1alpha1.ModelDistribution) error {
	name := "refresh-" + string(md.UID)
	if repo.Reserves() {
		return repo.EndReservation(ctx, name)
	}
	return fleetregistry.RemoveTag(ctx, repo, name)
}

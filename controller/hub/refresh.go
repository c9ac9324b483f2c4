package hub

import (
	"cmp"
	"context"
	"errors"

	"github.com/docker/go-units"
	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
)

// A refresh moves a model that Pods have named to the present files of its source (ADR 36):
//
//  1. The hub takes a hold: a reservation, during which the built-in registry deletes nothing in the repository.
//     In the fleet's registry, it is a second tag.
//  2. It packs the source as for a new object, which moves the tag. Status and clusters still have the old image.
//  3. One write of the status records the new image, and answers the request.
//  4. When nodes would accept the new image, the ModelReplica is replaced (member/handover.go).
//  5. When no cluster has the old image, the hold ends.

const (
	holdOperation = "hold"
	// A refresh is given up after maxRefreshTries failures in a row. The pauses between maxTriesForRoom tries last over
	// a minute, in which a namespace's unused models make room.
	maxRefreshTries, maxTriesForRoom = 4, 8
)

// pendingRefresh returns the request that the hub has to answer, or "".
func pendingRefresh(md *v1alpha1.ModelDistribution) string {
	request := md.Annotations[v1alpha1.RefreshAnnotation]
	if request == md.Status.Refreshed || md.Status.Digest == "" || !md.DeletionTimestamp.IsZero() {
		return ""
	}
	return request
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
	for i, c := range o.clusters {
		if c.otherImage && !c.replicaEnds() && (!answer.known || answer.refusedBy.Enforced()) {
			c.otherImage, c.upToDate, c.keepsOldImage = false, true, true
			o.clusters[i] = c
		}
	}
}

// needsHold reports whether a cluster may need an image that loses or has lost its tag.
func needsHold(o observed) (needed bool) {
	for _, c := range o.clusters {
		needed = needed || c.otherImage || c.keepsOldImage || c.hasReplica && c.replica == nil
	}
	return needed || o.refresh != ""
}

// startHolding takes, renews or ends the hold of an object that has been refreshed.
func (h *reconciler) startHolding(md *v1alpha1.ModelDistribution, o observed) {
	request := cmp.Or(o.refresh, md.Status.Refreshed)
	wanted := request != "" && followsSource(md) && (o.builtIn.answers || isInFleet(md)) && o.deleting.IsZero()
	if h.holds.cancelUnwanted(md.UID, func(string) bool { return wanted }); !wanted {
		return
	}
	if !needsHold(o) {
		request = ""
	}
	key := operationKey{md.UID, holdOperation}
	h.holds.ensureStarted(key, request, func(ctx context.Context, report func(packing.Progress)) (any, error) {
		if request == "" { // a packing that has failed may have moved the tag
			task := packing.CopyTask{Namespace: md.Namespace, Digest: o.packed, To: onlyLocation(md)}
			if _, err := h.packer.EnsureImage(ctx, task, report); err != nil && !errors.Is(err, packing.ErrImageLost) {
				return nil, err
			}
		}
		switch {
		case !isInFleet(md):
			return request, h.setHold(ctx, md, request != "")
		case request == "":
			return request, h.endHoldInFleet(ctx, md)
		}
		return request, h.holdInFleet(ctx, md, imageToHold(o))
	})
}

func holdName(md *v1alpha1.ModelDistribution) string { return "refresh-" + string(md.UID) }

func (h *reconciler) setHold(ctx context.Context, md *v1alpha1.ModelDistribution, hold bool) error {
	repo, err := h.packer.Registries.Open(ctx, md.Namespace, registries.BuiltInLocation(md))
	if err != nil {
		return err
	}
	defer repo.Close()
	name := holdName(md)
	if hold {
		return repo.Reserve(ctx, name, 0)
	}
	return repo.EndReservation(ctx, name)
}

package hub

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/text/words"
)

// This file deletes an object's images. An operation can wait behind copies for hours, so it looks
// for the other users of an image only when it runs.

// startDeletingImages deletes the tags of a ModelDistribution from its registries. inUse are the clusters in which Pods
// may still use it.
func (h *reconciler) startDeletingImages(md *v1alpha1.ModelDistribution, o observed, inUse []string) {
	work := func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		return nil, h.deleteImages(ctx, md, o, inUse)
	}
	key := operationKey{md.UID, deleteOperation}
	h.copies.ensureStarted(key, string(md.Spec.DeletionPolicy), h.rereadSecretsOnError(md.Namespace, work))
}

func (h *reconciler) deleteImages(ctx context.Context, md *v1alpha1.ModelDistribution, o observed, inUse []string) error {
	all, err := h.listDistributions(ctx) // the cache has seen md's deletion, and so all earlier objects
	if err != nil {
		return err
	}
	failed := tagErrors{}
	for _, l := range o.locations {
		isUsersRegistry := !o.builtIn.isOwn(l) && !l.InFleetRegistry()
		if isUsersRegistry && md.Spec.DeletionPolicy == v1alpha1.DeletionDelete {
			failed.add(l, h.deleteVersion(ctx, md, l, all))
		}
	}
	if o.builtIn.keepsImage() {
		failed.add(o.builtIn.location, h.deleteFromBuiltIn(ctx, md, o, inUse, all))
	}
	if o.ownsInFleet { // always later, so that no outage of the registry leaves an image behind
		failed.add(o.locations[0], h.freeLater(ctx, md, inUse))
	}
	if o.ownsInFleet && md.Status.Recorded != nil { // it may still be that of a lost cluster
		failed.add(o.locations[0], h.endRecord(ctx, md, o.locations[0], nil))
	}
	if len(failed) > 0 {
		return failed
	}
	return nil
}

// deleteVersion deletes the tags and the record in a user's registry, unless other objects need them.
func (h *reconciler) deleteVersion(
	ctx context.Context, md *v1alpha1.ModelDistribution, l registries.Location, all []v1alpha1.ModelDistribution,
) error {
	if isPacked(md) {
		unshared := unsharedLocations(md, []registries.Location{l}, all)
		if err := h.packer.DeleteTagsOf(ctx, md.Namespace, digest.Digest(md.Status.Digest), unshared); err != nil {
			return err
		}
	}
	hasOtherRecord := func(other *v1alpha1.ModelDistribution) bool {
		isAtL := func(theirs registries.Location) bool { return theirs.ImageKey() == l.ImageKey() }
		return other.Namespace != md.Namespace || !slices.ContainsFunc(registries.Locations(&other.Spec), isAtL)
	}
	return h.endRecord(ctx, md, l, slices.DeleteFunc(otherUsers(md, all), hasOtherRecord))
}

// endRecord deletes the record of a deleted object from a registry, if recordGoes agrees.
func (h *reconciler) endRecord(
	ctx context.Context, md *v1alpha1.ModelDistribution, l registries.Location, sharers []*v1alpha1.ModelDistribution,
) error {
	if !recordGoes(md, sharers, func() bool { return h.hasLoneRecord(ctx, md, l) }) {
		return nil
	}
	return h.removeRecord(ctx, md, l)
}

// hasLoneRecord reports whether a registry has shown a record of md's spec without its image. A registry
// that does not answer must not hold up the deletion of an object that has never used it.
func (h *reconciler) hasLoneRecord(ctx context.Context, md *v1alpha1.ModelDistribution, l registries.Location) (isLone bool) {
	if h.checkTarget(md, l) != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, otherRegistryTime)
	defer cancel()
	err := h.withStore(ctx, md, l, func(s record.Store) error {
		r, err := s.Read(ctx)
		if err != nil || !r.Describes(&md.Spec) {
			return err
		}
		isStored, err := s.Has(ctx, r.Image.Digest)
		isLone = !isStored
		return err
	})
	return isLone && err == nil
}

// deleteFromBuiltIn retains the image, or frees it now or later.
func (h *reconciler) deleteFromBuiltIn(
	ctx context.Context, md *v1alpha1.ModelDistribution, o observed, inUse []string, all []v1alpha1.ModelDistribution,
) error {
	if retainsImage(&md.Spec, o) {
		if !slices.ContainsFunc(sharersOf(md, all), isPacked) {
			if err := h.retain(ctx, md, inUse); err != nil {
				return err
			}
		}
		return h.freeBuiltIn(ctx, md, all, false)
	}
	sharers := sharersOf(md, all)
	if record.Of(md) != nil { // an heir that is not packed yet gets the present files
		sharers = slices.DeleteFunc(sharers, func(other *v1alpha1.ModelDistribution) bool { return !isPacked(other) })
	}
	if err := h.endRecord(ctx, md, o.builtIn.location, sharers); err != nil {
		return err
	}
	isStillNeeded := len(inUse) > 0 || isAwaited(md, all)
	if isStillNeeded && !isInFleet(md) {
		return h.freeLater(ctx, md, inUse)
	}
	return h.freeBuiltIn(ctx, md, all, true)
}

// startRetiring deletes the image in the built-in registry, which other registries have replaced.
func (h *reconciler) startRetiring(md *v1alpha1.ModelDistribution) {
	h.copies.ensureStarted(operationKey{md.UID, retireOperation}, "", func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		all, err := h.listDistributions(ctx, client.InNamespace(md.Namespace))
		if err != nil {
			return nil, err
		}
		if isBeingCopied(md, all) {
			return nil, errors.New("another ModelDistribution still copies the image")
		}
		if err := h.freeBuiltIn(ctx, md, all, true); err != nil || len(sharersOf(md, all)) > 0 {
			return nil, err
		}
		return nil, h.removeRecord(ctx, md, registries.BuiltInLocation(md))
	})
}

// tagErrors are the reasons why tags could not be deleted, by their references.
type tagErrors map[string]error

func (e tagErrors) add(l registries.Location, err error) {
	if err != nil {
		e[l.Reference()] = err
	}
}

// Error implements error.
func (e tagErrors) Error() string {
	var parts []string
	for _, reference := range slices.Sorted(maps.Keys(e)) {
		parts = append(parts, reference+": "+conditions.OneLine(e[reference]))
	}
	return words.FirstOf(parts, "; ")
}

// unsharedLocations returns the locations of md whose image no other ModelDistribution names. For example, md pushes m:v1 to
// the registries A and B, and another object pushes m:v1 to A: when md is deleted, only the tag in B is deleted.
func unsharedLocations(md *v1alpha1.ModelDistribution, locations []registries.Location, all []v1alpha1.ModelDistribution) []registries.Location {
	used := map[string]bool{}
	for _, other := range otherUsers(md, all) {
		for _, l := range registries.Locations(&other.Spec) {
			used[l.ImageKey()] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(locations), func(l registries.Location) bool { return used[l.ImageKey()] })
}

// otherUsers returns the ModelDistributions for which an image of md may have to stay.
//
// Objects that are deleted, too, do not count: each would leave the tag to the other one. Nor do objects that are refused
// because they have other files.
func otherUsers(md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution) (others []*v1alpha1.ModelDistribution) {
	alive := []v1alpha1.ModelDistribution{*md}
	alive[0].DeletionTimestamp = nil
	for i := range all {
		if all[i].UID != md.UID && all[i].DeletionTimestamp.IsZero() && registries.ConflictingDistribution(&all[i], alive) == "" {
			others = append(others, &all[i])
		}
	}
	return others
}

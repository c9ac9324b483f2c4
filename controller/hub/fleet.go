package hub

import (
	"context"
	"fmt"
	"slices"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// This file has what is special about the fleet's registry, which takes the place of the built-in
// one for the models of annotations (ADR 40).

// isInFleet reports whether md is a model that Pods have named, and is only in the fleet's registry.
func isInFleet(md *v1alpha1.ModelDistribution) bool {
	return modeluse.IsGenerated(md) && len(md.Spec.Targets.Registries) == 1 && onlyLocation(md).InFleetRegistry()
}

// onlyLocation returns the place of an object that has one registry.
func onlyLocation(md *v1alpha1.ModelDistribution) registries.Location {
	return registries.Locations(&md.Spec)[0]
}

// ownsInFleet is isInFleet, if the repository also belongs to md's namespace in this cluster.
func (h *reconciler) ownsInFleet(md *v1alpha1.ModelDistribution) bool {
	if !isInFleet(md) {
		return false
	}
	l := onlyLocation(md)
	return h.cfg.Fleet.BelongsTo(md.Namespace, l.Host, l.Repository)
}

// withMirrorsRoles returns md's locations as its clusters read them.
func (h *reconciler) withMirrorsRoles(md *v1alpha1.ModelDistribution, all []registries.Location) []registries.Location {
	all = slices.Clone(all)
	for i, l := range all {
		all[i] = h.packer.Registries.WithMirrorsRole(md.Namespace, l)
	}
	return all
}

// checkTarget returns an error if the hub must not write md's image to l.
func (h *reconciler) checkTarget(md *v1alpha1.ModelDistribution, l registries.Location) error {
	if l.InFleetRegistry() && !h.ownsInFleet(md) {
		return fmt.Errorf("%s: %w", l.Reference(), fleetregistry.ErrReserved)
	}
	return h.cfg.Signing.checkTarget(l)
}

// checkPacking is checkTarget for new content. A namespace that is taken off the operator's list
// keeps its images, and adds none. So does a source in the built-in registry's folder.
func (h *reconciler) checkPacking(md *v1alpha1.ModelDistribution, l registries.Location) error {
	if h.ownsInFleet(md) && !h.cfg.Fleet.Allows(md.Namespace) {
		return problem.New("the namespace %s may not store models in %s", md.Namespace, l.Host).
			Advise(problem.Helm, "add it to Shoal's chart value byName.namespaces")
	}
	if h.cfg.BuiltIn != nil {
		if err := sources.CheckOutsideRegistry(&md.Spec.ModelSource, h.cfg.BuiltIn.Bucket); err != nil {
			return err
		}
	}
	return h.checkTarget(md, l)
}

// freeInFleet deletes what a deleted object has in the fleet's registry. A new object with its name
// inherits the tag, and frees it in its turn.
func (h *reconciler) freeInFleet(ctx context.Context, md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution) error {
	own := onlyLocation(md)
	if !h.ownsInFleet(md) {
		h.cfg.Log.Warn("byName.registry has changed, so delete an unused image yourself", "image", own.Reference())
		return nil
	}
	isHeir := func(other v1alpha1.ModelDistribution) bool {
		return other.UID != md.UID && h.ownsInFleet(&other) && onlyLocation(&other) == own
	}
	if err := h.forgetImages(ctx, md, own); err != nil || slices.ContainsFunc(all, isHeir) {
		return err
	}
	if unadopted, err := h.hasUnadoptedImage(ctx, md); err != nil || unadopted {
		return err
	}
	if err := h.withStore(ctx, md, own, func(s record.Store) error { return s.Remove(ctx) }); err != nil {
		return err
	}
	return h.packer.FreeInFleet(ctx, packing.NewTask(md, own))
}

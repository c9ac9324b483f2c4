package hub

import (
	"errors"
	"slices"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
)

// This file chooses the registries that the hub packs into and copies from, so that a model crosses
// between regions as rarely as it can (ADR 44).

func (o observed) places() registries.Borders {
	return registries.Borders{
		Hub: o.hubRegion, SourceRegion: o.sourceRegion, SourceHost: o.sourceHost, Registries: o.locations,
	}
}

// choosePackRegistry returns the registry that the model is packed into, -1 if there is none. It
// starts with the one that causes the fewest crossings, and moves to the next one when a registry
// fails. Failures of the source do not count: they would be the same with every registry.
func choosePackRegistry(o observed) int {
	order := o.places().PackOrder()
	if len(order) == 0 || o.packingWaitsFor != "" {
		return -1
	}
	if packing.RegistryAtFault(o.packing.Err) {
		return order[o.packing.Tries%len(order)]
	}
	// A hub that restarts with another order would read the finished layers again.
	if begun := slices.IndexFunc(o.registries, observedRegistry.wasPushing); begun >= 0 {
		return begun
	}
	return order[0]
}

func (r observedRegistry) wasPushing() bool { return r.before == v1alpha1.RegistryPushing }

// copySources returns the registries from which registry i is filled. A copy tries them all, so
// failures change the order only among equally near ones: often, it is the target that has failed.
func copySources(o observed, i int) []int {
	from := slices.DeleteFunc(registriesWithImage(o), func(k int) bool { return k == i })
	return o.places().NearestFirst(rotate(from, o.registries[i].copy.Tries), i)
}

// awaitedRepository returns the one whose layers registry i will mount when they have arrived, or -1.
func awaitedRepository(o observed, i int) int {
	have := registriesWithImage(o)
	if r := o.registries[i]; len(have) == 0 || r.copy.Running || !r.expectsImage() {
		return -1
	}
	if from := o.places().FilledFrom(have, i); o.registries[from].expectsImage() {
		return from
	}
	return -1
}

// expectsImage reports whether the registry lacks the image, and has no other trouble. The first try
// for a new image ends with ErrImageLost, because no registry is known to have it yet.
func (r observedRegistry) expectsImage() bool {
	if _, isDamaged := errors.AsType[*packing.DamageError](r.copy.Err); isDamaged || r.hasImage() {
		return false
	}
	return r.copy.Err == nil || errors.Is(r.copy.Err, packing.ErrImageLost)
}

// describeRoutes notes which copies wait. It also keeps the state Pushing, which choosePackRegistry
// reads, while a restarted packing has no progress yet.
func describeRoutes(o observed, status *v1alpha1.ModelDistributionStatus) {
	if o.conflictsWith != "" || !o.deleting.IsZero() {
		return
	}
	for i, r := range o.registries {
		s := &status.Registries[i]
		if o.packed == "" {
			if o.packing.Running && r.wasPushing() && choosePackRegistry(o) == i {
				s.State = v1alpha1.RegistryPushing
			}
		} else if awaited := awaitedRepository(o, i); awaited >= 0 {
			s.State = v1alpha1.RegistryPending
			s.Message = "it mounts the layers when they have arrived in " + o.locations[awaited].Reference()
		}
	}
}

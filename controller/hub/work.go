package hub

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
)

// Names of operations. The operation that copies the image to a registry is named after the image's reference in that
// registry.
const packOperation, deleteOperation, retireOperation = "pack", "delete", "retire"

// startWork starts the operations in todo, and cancels all others of md. resultUnsaved means that packing has finished,
// but the stored status does not show it yet. The finished operation is then kept. Otherwise the model would be packed
// again if the status could not be written, or if the next reconciliation still sees the old status.
func (h *reconciler) startWork(ctx context.Context, md *v1alpha1.ModelDistribution, o observed, todo actions, resultUnsaved bool) error {
	h.warnOfStates(h.states.Restore(ctx))
	h.packs.cancelUnwanted(md.UID, func(name string) bool { return todo.pack >= 0 && name == packKey(md).name || resultUnsaved })
	h.copies.cancelUnwanted(md.UID, func(name string) bool { return todo.wantsCopyOperation(name, o.locations) })
	md = md.DeepCopy()              // the operations read it while the caller changes its status
	h.startClusterWork(md, o, todo) //nolint:contextcheck // operations outlive the reconciliation
	if todo.pack >= 0 {
		h.startPacking(md, o, todo.pack) //nolint:contextcheck // as above
	}
	h.startCopyingAhead(md, o, todo) //nolint:contextcheck // as above
	h.startHolding(md, o)            //nolint:contextcheck // as above
	h.startSignatureWork(md, o)      //nolint:contextcheck // as above
	for _, task := range todo.copy {
		h.startCopy(md, o, task) //nolint:contextcheck // as above
	}
	if todo.deleteImages {
		return h.startDeletingImages(ctx, md, o, todo.inUse)
	}
	if todo.retire {
		return h.startRetiring(ctx, md)
	}
	return nil
}

// wantsCopyOperation reports whether an operation of reconciler.copies is still wanted.
func (todo actions) wantsCopyOperation(name string, locations []registries.Location) bool {
	switch name {
	case deleteOperation:
		return todo.deleteImages
	case retireOperation:
		return todo.retire
	}
	return slices.ContainsFunc(todo.copy, func(c copyTask) bool { return locations[c.to].Reference() == name })
}

// packResult is the result of the operation that packs.
type packResult struct {
	packing.Result
	into registries.Location
}

// startPacking packs the model into the registry o.locations[to].
func (h *reconciler) startPacking(md *v1alpha1.ModelDistribution, o observed, to int) {
	key, md := packKey(md), md.DeepCopy() // other operations read the original
	if o.refresh != "" {
		md.Status = v1alpha1.ModelDistributionStatus{} // or the recorded revision would be packed
	}
	h.packs.ensureStarted(key, packInput(&md.Spec)+string(o.packed), h.rereadSecretsOnError(md.Namespace, func(ctx context.Context, report func(packing.Progress)) (any, error) {
		if err := h.checkPacking(md, o.locations[to]); err != nil {
			return nil, err
		}
		md.Spec.ReplaceTag = md.Spec.ReplaceTag || o.ownsInFleet
		if !md.Spec.ReplaceTag && o.builtIn.enabled && o.builtIn.isOwn(o.locations[to]) {
			var err error
			if md.Spec.ReplaceTag, err = h.inheritsTag(ctx, md); err != nil {
				return nil, err
			}
		}
		// A Job may read only the repository that it writes, and its namespace can read its logins.
		if h.jobs != nil && !o.builtIn.isSource && !o.ownsInFleet {
			result, err := h.jobs.Pack(ctx, md, to, report)
			return packResult{result, o.locations[to]}, withJobAdvice(md.Namespace, err)
		}
		task := packing.NewTask(md, o.locations[to])
		task.StateDir = h.stateDir(md)
		result, err := h.packer.Pack(ctx, task, report)
		// This spares startProving. A lost image does not count: it is packed from the revision in the status.
		if result.HashedAll && o.signatures.key != nil && md.Status.Digest == "" {
			h.proven.Store(md.UID, result.Digest)
		}
		return packResult{result, task.To}, withUploadAdvice(md, err)
	}))
}

// packInput returns the part of the spec that determines the result of a packing. A packing restarts when this part
// changes. The registries are not included.
func packInput(spec *v1alpha1.ModelDistributionSpec) string {
	raw, err := json.Marshal(v1alpha1.ModelDistributionSpec{
		ModelName: spec.ModelName, ModelVersion: spec.ModelVersion, ModelSource: spec.ModelSource, ReplaceTag: spec.ReplaceTag,
		MaxBytes: spec.MaxBytes,
	})
	if err != nil { // impossible: a spec consists of strings, numbers and lists
		panic(err)
	}
	return string(raw)
}

// startCopy makes sure that a registry has the image.
func (h *reconciler) startCopy(md *v1alpha1.ModelDistribution, o observed, task copyTask) {
	to := o.locations[task.to]
	var from []registries.Location
	for _, k := range task.from {
		from = append(from, o.locations[k])
	}
	if o.builtIn.keepsImage() && !o.builtIn.isTarget && !o.ownsInFleet { // see checkPacking
		from = append(from, o.builtIn.location)
	}
	input := fmt.Sprint(to, o.packed, md.Spec.ReplaceTag)
	if to.Host == builtin.Host { // it may have lost the image when it restarted, and has it again after an upload
		input += fmt.Sprint(o.builtIn.run, o.builtIn.answers, o.builtIn.uploadKey == "")
	}
	key := operationKey{md.UID, to.Reference()}
	h.copies.setYields(key, task.yields)
	h.checkSoonIfDoubted(key, o)
	if h.aheads.state(key).Running {
		return // it holds the saved progress, and its end causes another reconciliation
	}
	h.copies.ensureStarted(key, input, h.rereadSecretsOnError(md.Namespace, func(ctx context.Context, report func(packing.Progress)) (any, error) {
		if err := h.checkTarget(md, to); err != nil {
			return nil, err
		}
		return h.ensureImage(ctx, key, o, packing.CopyTask{
			Namespace: md.Namespace, Digest: o.packed, To: to, From: from,
			StateDir: h.stateDir(md), KeepTag: !registries.MayMoveTag(md, to) && !followsSource(md), Wait: h.copies.newYielder(key),
		}, report)
	}))
}

// startDeletingImages deletes the tags of a ModelDistribution from its registries. inUse are the clusters in which Pods
// still use it.
func (h *reconciler) startDeletingImages(ctx context.Context, md *v1alpha1.ModelDistribution, o observed, inUse []string) error {
	all, err := h.listDistributions(ctx)
	if err != nil {
		return err
	}
	var unshared []registries.Location
	if deletesTags(&md.Spec, o) {
		unshared = slices.DeleteFunc(unsharedLocations(md, o.locations, all), o.builtIn.isOwn)
		unshared = slices.DeleteFunc(unshared, registries.Location.InFleetRegistry)
	}
	freeBuiltIn := h.freeBuiltIn(md, all, !retainsUpload(&md.Spec, o))
	if (len(inUse) > 0 || hasHeir(md, all)) && !retainsUpload(&md.Spec, o) && !isInFleet(md) {
		freeBuiltIn = func(ctx context.Context) error { return h.freeLater(ctx, md, inUse) }
	}
	h.copies.ensureStarted(operationKey{md.UID, deleteOperation}, string(md.Spec.DeletionPolicy), h.rereadSecretsOnError(md.Namespace, func(ctx context.Context, _ func(packing.Progress)) (any, error) { //nolint:contextcheck // as above
		failed := tagErrors{}
		for _, l := range unshared {
			if err := h.packer.DeleteTagsOf(ctx, md.Namespace, digest.Digest(md.Status.Digest), []registries.Location{l}); err != nil {
				failed[l.Reference()] = err
			}
		}
		if o.builtIn.keepsImage() {
			if err := freeBuiltIn(ctx); err != nil {
				failed[o.builtIn.location.Reference()] = err
			}
		}
		if o.ownsInFleet { // always later, so that no outage of the registry leaves an image behind
			if err := h.freeLater(ctx, md, inUse); err != nil {
				failed[o.locations[0].Reference()] = err
			}
		}
		if len(failed) > 0 {
			return nil, failed
		}
		return nil, nil
	}))
	return nil
}

// startRetiring deletes the image in the built-in registry, which other registries have replaced.
func (h *reconciler) startRetiring(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	all, err := h.listDistributions(ctx)
	if err != nil {
		return err
	}
	free := h.freeBuiltIn(md, all, true)
	h.copies.ensureStarted(operationKey{md.UID, retireOperation}, "", func(ctx context.Context, _ func(packing.Progress)) (any, error) { //nolint:contextcheck // as above
		return nil, free(ctx)
	})
	return nil
}

// tagErrors are the reasons why tags could not be deleted, by their references.
type tagErrors map[string]error

// Error implements error.
func (e tagErrors) Error() string {
	var parts []string
	for _, reference := range slices.Sorted(maps.Keys(e)) {
		parts = append(parts, reference+": "+conditions.OneLine(e[reference]))
	}
	return conditions.FirstOf(parts, "; ")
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

// rereadSecretsOnError wraps work so that the namespace's Secrets are read again after a failure: the user may
// correct them before the next try.
func (h *reconciler) rereadSecretsOnError(namespace string, work operationFunc) operationFunc {
	return func(ctx context.Context, report func(packing.Progress)) (any, error) {
		result, err := work(ctx, report)
		if err != nil {
			h.packer.Registries.RereadSecrets(namespace)
		}
		return result, err
	}
}

// stateDir returns the folder from which a packing or copy of md continues after a restart.
func (h *reconciler) stateDir(md *v1alpha1.ModelDistribution) string {
	return filepath.Join(h.cfg.StateDir, string(md.UID))
}

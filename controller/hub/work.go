package hub

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
)

// Names of operations. The operation that copies the image to a registry is named after the image's reference in that
// registry.
const packOperation, deleteOperation, retireOperation = "pack", "delete", "retire"

// startWork starts the operations in todo, and cancels all others of md. resultUnsaved means that packing has finished,
// but the stored status does not show it yet. The finished operation is then kept. Otherwise the model would be packed
// again if the status could not be written, or if the next reconciliation still sees the old status.
func (h *reconciler) startWork(ctx context.Context, md *v1alpha1.ModelDistribution, o observed, todo actions, resultUnsaved bool) {
	h.warnOfStates(h.states.Restore(ctx))
	h.packs.cancelUnwanted(md.UID, func(name string) bool { return todo.pack >= 0 && name == packKey(md).name || resultUnsaved })
	h.copies.cancelUnwanted(md.UID, func(name string) bool { return todo.wantsCopyOperation(name, o.locations) })
	md = md.DeepCopy()              // the operations read it while the caller changes its status
	h.startClusterWork(md, o, todo) //nolint:contextcheck // operations outlive the reconciliation
	h.startDrafting(md, o)          //nolint:contextcheck // as above
	if todo.pack >= 0 && !resultUnsaved {
		h.startPacking(md, o, todo.pack) //nolint:contextcheck // as above
	}
	h.startCopyingAhead(md, o, todo) //nolint:contextcheck // as above
	h.startHolding(md, o)            //nolint:contextcheck // as above
	h.startMakingRoom(md, o)         //nolint:contextcheck // as above
	h.startSignatureWork(md, o)      //nolint:contextcheck // as above
	for _, task := range todo.copy {
		h.startCopy(md, o, task) //nolint:contextcheck // as above
	}
	if todo.deleteImages { // a cluster that does not answer may have Pods, too
		h.startDeletingImages(md, o, slices.Concat(todo.inUse, todo.giveUp)) //nolint:contextcheck // as above
	}
	if todo.retire {
		h.startRetiring(md) //nolint:contextcheck // as above
	}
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
	if followsSource(md) {
		input += fmt.Sprint(record.Of(md))
	}
	if to.Host == builtin.Host { // it may have lost the image when it restarted, and has it again after an upload
		input += fmt.Sprint(o.builtIn.run, o.builtIn.answers, o.builtIn.uploadKey == "")
	}
	key := operationKey{md.UID, to.Reference()}
	h.copies.setYields(key, task.yields)
	h.copies.setLane(key, laneOf(md, o))
	h.checkSoonIfDoubted(key, o)
	if task.waits {
		return
	}
	if h.aheads.state(key).Running {
		return // it holds the saved progress, and its end causes another reconciliation
	}
	h.copies.ensureStarted(key, input, h.rereadSecretsOnError(md.Namespace, func(ctx context.Context, report func(packing.Progress)) (any, error) {
		if err := h.checkTarget(md, to); err != nil {
			return nil, err
		}
		copied, err := h.ensureImage(ctx, key, o, packing.CopyTask{
			Namespace: md.Namespace, Digest: o.packed, To: to, From: from,
			StateDir: h.stateDir(md), KeepTag: !registries.MayMoveTag(md, to) && !followsSource(md), Wait: h.copies.newYielder(key),
			Meter: h.copies.gaugesOf(key).meter,
		}, report)
		if err != nil {
			return nil, err
		}
		// Registries count each read of a record as a pull, so a mere recheck leaves it out.
		if isRecheck := h.copies.state(key).Succeeded && copied.Bytes == 0; !isRecheck || copied.recordErr != nil {
			copied.contents, copied.recordErr = h.writeRecord(ctx, md, to)
			h.warnOfCatalog(h.packer.Offer(ctx, packing.NewTask(md, to), md.Status.Revision, o.packed))
		}
		return copied, nil
	}))
}

// warnOfCatalog logs an error of the catalog. Without an entry, another namespace only reads the source again.
func (h *reconciler) warnOfCatalog(err error) {
	if err != nil {
		h.cfg.Log.Warn("cannot update which images the namespaces share", "error", err)
	}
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

package hub

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/finalizer"
)

// Reconcile implements reconcile.Reconciler.
func (h *reconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	var md v1alpha1.ModelDistribution
	if err := h.client.Get(ctx, req.NamespacedName, &md); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if err := finalizer.Add(ctx, h.client, &md, finalizer.Hub); err != nil {
		return ctrl.Result{}, ignoreConflict(err)
	}
	deprecated := md.Spec.ResolveAliases()
	before := md.Status.DeepCopy()
	if md.Generation != before.ObservedGeneration {
		if len(deprecated) > 0 { // one event, because the recorder merges those with the same reason
			advice := conditions.Shorten(strings.Join(deprecated, "; "))
			h.events.Eventf(&md, nil, corev1.EventTypeWarning, "DeprecatedField", "Reconcile", "%s", advice)
		}
		h.packer.Registries.ForgetSecrets(md.Namespace)
	}
	resultUnsaved := h.recordResults(&md)
	o, err := h.observe(ctx, &md)
	if err != nil {
		return ctrl.Result{}, err
	}
	todo := plan(&md.Spec, o)
	for _, cluster := range todo.giveUp {
		h.events.Eventf(&md, nil, corev1.EventTypeWarning, "ClusterGivenUp", "Delete",
			"the cluster %s did not answer for %s, and its ModelReplica %s stays there: delete it by hand", cluster, giveUpAfter, replicaName(&md))
	}
	if todo.release {
		return ctrl.Result{}, h.release(ctx, &md)
	}
	started := time.Now()
	if err := h.startWork(ctx, &md, o, todo, resultUnsaved); err != nil {
		return ctrl.Result{}, err
	}
	if o, err = h.observe(ctx, &md); err != nil { // again, so that the status shows newly started operations
		return ctrl.Result{}, err
	}
	updateStatus(&md, o, &md.Status)
	setWarm(&md.Status.Summary)
	if !equality.Semantic.DeepEqual(before, &md.Status) {
		if err := h.client.Status().Update(ctx, &md); err != nil {
			return ctrl.Result{}, ignoreConflict(err)
		}
		conditions.RecordEvents(h.events, &md, before.Conditions, md.Status.Conditions)
		for _, text := range md.Status.Warnings {
			if !slices.Contains(before.Warnings, text) {
				h.events.Eventf(&md, nil, corev1.EventTypeWarning, "PackingWarning", "Reconcile", "%s", text)
			}
		}
	}
	if h.jobs != nil && todo.pack < 0 {
		// The Job must not be deleted before the status was written: until then, only the Job has the result. A model
		// that is paused continues later from the Job's state.
		if err := h.jobs.DeleteJob(ctx, &md, o.packed == "" && o.conflictsWith == ""); err != nil {
			return ctrl.Result{}, err
		}
	}
	return ctrl.Result{RequeueAfter: h.requeueAfter(&md, o, started)}, nil
}

// ignoreConflict drops the error that means that the cached object was outdated. The newer object causes another
// reconciliation.
func ignoreConflict(err error) error {
	if apierrors.IsConflict(err) {
		return nil
	}
	return err
}

// progressInterval is how often the status reports the progress of a running operation.
const progressInterval = 2 * time.Second

// requeueAfter returns when to reconcile again if no event comes first. `started` is when startWork was called.
func (h *reconciler) requeueAfter(md *v1alpha1.ModelDistribution, o observed, started time.Time) time.Duration {
	if h.packs.isRunning(md.UID) || h.copies.isRunning(md.UID) {
		return progressInterval
	}
	next := h.cfg.RecheckInterval
	atLatest := func(t time.Time) {
		if !t.IsZero() {
			next = min(next, max(time.Until(t), 100*time.Millisecond))
		}
	}
	if slices.ContainsFunc(o.clusters, func(c observedCluster) bool { return !unreadableSince(c.replica).IsZero() }) {
		next = min(next, time.Minute) // the user may correct the pull Secret, which is not watched
	}
	atLatest(o.packing.Next)
	for _, r := range o.registries {
		atLatest(r.copy.Next)
	}
	for _, kind := range h.allOperations() {
		atLatest(kind.nextRetry(md.UID, started))
	}
	return next
}

// release removes the finalizer of a deleted ModelDistribution and everything that the hub keeps for it.
func (h *reconciler) release(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	for _, o := range h.allOperations() {
		o.cancelUnwanted(md.UID, func(string) bool { return false })
	}
	h.packer.Registries.ForgetSecrets(md.Namespace)
	if h.jobs != nil {
		if err := h.jobs.DeleteAll(ctx, md); err != nil {
			return err
		}
	}
	if err := os.RemoveAll(h.stateDir(md)); err != nil {
		h.cfg.Log.Warn("cannot delete the state of a packing", "path", h.stateDir(md), "error", err)
	}
	return ignoreConflict(client.IgnoreNotFound(finalizer.Remove(ctx, h.client, md, finalizer.Hub)))
}

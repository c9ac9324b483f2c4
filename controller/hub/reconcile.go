package hub

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/words"
)

// Reconcile implements reconcile.Reconciler.
func (h *reconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	var md v1alpha1.ModelDistribution
	if err := h.client.Get(ctx, req.NamespacedName, &md); apierrors.IsNotFound(err) {
		return ctrl.Result{}, h.removeOrphans(ctx, req.NamespacedName)
	} else if err != nil {
		return ctrl.Result{}, err
	}
	if h.cfg.OnlyByName && !modeluse.IsGenerated(&md) {
		h.warn(&md, "NoHub", "Reconcile", "this cluster packs only the models of the annotation "+
			modeluse.Annotation+": create the ModelDistribution in the cluster of its hub")
		return ctrl.Result{}, nil
	}
	if err := kube.AddFinalizer(ctx, h.client, &md, kube.HubFinalizer); err != nil {
		return ctrl.Result{}, ignoreConflict(err)
	}
	h.annotateRecord(ctx, &md)
	registries.SetDefaultRegistry(&md)
	before := md.Status.DeepCopy()
	if md.Generation != before.ObservedGeneration && md.DeletionTimestamp.IsZero() {
		if deprecated := md.Spec.DeprecatedFields(); len(deprecated) > 0 {
			h.warn(&md, "DeprecatedField", "Reconcile", strings.Join(deprecated, "; "))
		}
		h.packer.Registries.ConfirmSecrets(ctx, md.Namespace, registries.Locations(&md.Spec))
	}
	resultUnsaved := h.recordResults(&md)
	o, err := h.observe(ctx, &md)
	if err != nil {
		return ctrl.Result{}, err
	}
	todo := plan(&md.Spec, o)
	if todo.release {
		h.reportLeftovers(ctx, &md, o, todo)
		return ctrl.Result{}, h.release(ctx, &md)
	}
	started := time.Now()
	h.startWork(ctx, &md, o, todo, resultUnsaved)
	if o, err = h.observe(ctx, &md); err != nil { // again, so that the status shows newly started operations
		return ctrl.Result{}, err
	}
	updateStatus(&md, o, &md.Status)
	if needsWrite(*before, md.Status) {
		if err := h.client.Status().Update(ctx, &md); err != nil {
			return ctrl.Result{}, ignoreConflict(err)
		}
		conditions.RecordEvents(h.events, &md, before.Conditions, md.Status.Conditions)
		added := slices.DeleteFunc(slices.Clone(md.Status.Warnings), func(text string) bool { return slices.Contains(before.Warnings, text) })
		if len(added) > 0 {
			h.warn(&md, "PackingWarning", "Reconcile", strings.Join(added, "; "))
		}
		if resultUnsaved { // otherwise an endpoint that changes now would count as the one that was packed
			h.annotateRecord(ctx, md.DeepCopy())
		}
	}
	if h.jobs != nil && todo.pack < 0 {
		// The Job must not be deleted before the status was written: until then, only the Job has the result. A model
		// that is paused continues later from the Job's state.
		awaitsPacking := o.packed == "" && o.conflictsWith == "" && !o.idle.begun
		if err := h.jobs.DeleteJob(ctx, &md, awaitsPacking || o.refresh != ""); err != nil {
			return ctrl.Result{}, err
		}
	}
	return ctrl.Result{RequeueAfter: h.requeueAfter(&md, o, started)}, nil
}

// warn records a warning. Pass all messages with one reason at once: the recorder merges events about the same version
// of an object that have the same reason, and keeps only the first message.
func (h *reconciler) warn(md *v1alpha1.ModelDistribution, reason, action, message string) {
	h.events.Eventf(md, nil, corev1.EventTypeWarning, reason, action, "%s", conditions.Shorten(message))
}

// reportLeftover says what stays when md is released. It also logs this, because a namespace that is being deleted
// accepts no events.
func (h *reconciler) reportLeftover(ctx context.Context, md *v1alpha1.ModelDistribution, reason, message string) {
	h.warn(md, reason, "Delete", message)
	h.cfg.Log.WarnContext(ctx, "a deleted ModelDistribution leaves something behind", "model", replicaName(md), "what", message)
}

func (h *reconciler) reportLeftovers(ctx context.Context, md *v1alpha1.ModelDistribution, o observed, todo actions) {
	report := func(reason, message string) { h.reportLeftover(ctx, md, reason, message) }
	if len(todo.inUse) > 0 {
		report("StillInUse", fmt.Sprintf("Pods still use the model in %s. The ModelReplica %s names them, and stays with its claims until they have ended",
			words.FirstOf(todo.inUse, ", "), replicaName(md)))
	}
	if len(todo.giveUp) > 0 {
		report("ClusterGivenUp", fmt.Sprintf("the ModelReplica %s could not be deleted within %s. The hub keeps trying, in: %s",
			replicaName(md), giveUpAfter, strings.Join(todo.giveUp, ", ")))
	}
	if todo.keepImages {
		report("ImagesGivenUp", fmt.Sprintf("these tags could not be deleted within %s, so delete them in the registry: %v", giveUpAfter, o.imageDeletion.Err))
	}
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
	isRunning := func(kind *operations) bool { return kind.isRunning(md.UID) }
	if slices.ContainsFunc([]*operations{h.packs, h.copies, h.aheads, h.drafts}, isRunning) || o.draft.isAwaited || o.draft.isKept {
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
	if conditions.MayStall(md.Status.Conditions) {
		next = min(next, conditions.StallCheck)
	}
	if doubtsImageSecret(md) {
		next = min(next, time.Minute)
	}
	for _, login := range o.pullLogins {
		if login.err != nil {
			next = min(next, time.Minute) // neither is the hub's right to read it
		}
	}
	if end := o.deleting.Add(giveUpAfter); !o.deleting.IsZero() && end.After(o.now) {
		atLatest(end.Add(time.Second))
	}
	atLatest(o.packing.Next)
	for i, r := range o.registries {
		atLatest(r.copy.Next)
		if !r.signaturesRun {
			atLatest(signaturesDue(o, i))
		}
	}
	for _, kind := range h.allOperations() {
		atLatest(kind.nextRetry(md.UID, started))
	}
	return next
}

// release removes the finalizer of a deleted ModelDistribution and everything that the hub keeps for it.
func (h *reconciler) release(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	for _, o := range h.allOperations() {
		o.cancelUnwanted(md.UID, func(name string) bool { return name == deleteOperation })
	}
	h.proven.Delete(md.UID)
	if offers := h.cfg.Drafts.Relay; offers != nil {
		offers.Withdraw(string(md.UID))
	}
	h.roomChoice.withdraw(md.UID)
	var neighbours v1alpha1.ModelDistributionList
	if err := h.client.List(ctx, &neighbours, client.InNamespace(md.Namespace)); err != nil {
		return err
	}
	if h.jobs != nil {
		if err := h.jobs.DeleteAll(ctx, md); err != nil {
			return err
		}
	}
	for _, l := range registries.Locations(&md.Spec) {
		h.warnOfCatalog(h.packer.EndOffers(ctx, packing.NewTask(md, l)))
	}
	if err := os.RemoveAll(h.stateDir(md)); err != nil {
		h.cfg.Log.Warn("cannot delete the state of a packing", "path", h.stateDir(md), "error", err)
	}
	// If this fails, the next reconciliation must still know how the deletion of the tags has ended. It could not delete
	// them again without the login, whose Secret may have gone with the namespace.
	if err := client.IgnoreNotFound(kube.RemoveFinalizer(ctx, h.client, md, kube.HubFinalizer)); err != nil {
		return ignoreConflict(err)
	}
	h.copies.cancelUnwanted(md.UID, func(string) bool { return false })
	if !slices.ContainsFunc(neighbours.Items, func(other v1alpha1.ModelDistribution) bool { return other.UID != md.UID }) {
		h.packer.Registries.ForgetSecrets(md.Namespace)
	}
	return nil
}

package hub

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// This file has what is special about the built-in registry. Otherwise it is a registry like all others.

// observedBuiltIn is what an object has to do with the built-in registry.
type observedBuiltIn struct {
	builtInState
	// location is the place of the object's image there.
	location registries.Location
	// isTarget means that location is among the object's registries, and isUpload that it is the source.
	isTarget, isUpload bool
	// isSource means that the source is any image there. It cannot be packed again from outside.
	isSource bool
	// isLeftover means that the object has used location before, and names other registries now.
	isLeftover bool
	// uploadKey is the builtin.UploadAnnotation of an upload that has not ended, and signingKey that of shoal sign or pull.
	uploadKey, signingKey string
	// roomRequest is the builtin.RoomAnnotation of that upload, and room the operation that answers it.
	roomRequest string
	room        operationState
	// retirement is the operation that deletes a leftover.
	retirement operationState
	// namespace and cluster are those of BuiltInRegistry.
	namespace, cluster string
}

func (h *reconciler) observeBuiltIn(md *v1alpha1.ModelDistribution) observedBuiltIn {
	b := builtInUse(md)
	b.builtInState, b.retirement = h.builtIn.state(), h.copies.state(operationKey{md.UID, retireOperation})
	b.room = h.rooms.state(operationKey{md.UID, roomOperation})
	if cfg := h.cfg.BuiltIn; cfg != nil {
		b.namespace, b.cluster = cfg.Namespace, cfg.Cluster
	}
	return b
}

// builtInUse returns the part of observedBuiltIn that follows from the object.
func builtInUse(md *v1alpha1.ModelDistribution) observedBuiltIn {
	b := observedBuiltIn{location: registries.BuiltInLocation(md), isUpload: registries.IsUpload(md), isSource: registries.HasBuiltInSource(&md.Spec)}
	b.isTarget = slices.ContainsFunc(registries.Locations(&md.Spec), b.isOwn)
	b.isLeftover = md.Status.BuiltInImage != "" && !b.isTarget && !b.isUpload
	if key := md.Annotations[builtin.UploadAnnotation]; !builtin.IsUploadKey(key) {
		b.signingKey = key
	} else if b.isUpload {
		b.uploadKey = key
	}
	if request := md.Annotations[builtin.RoomAnnotation]; b.uploadKey != "" && builtin.IsRoomRequestOf(request, b.uploadKey) {
		b.roomRequest = request
	}
	return b
}

func (b observedBuiltIn) isOwn(l registries.Location) bool {
	return l.Reference() == b.location.Reference()
}

// followsSource reports whether md is a model that Pods have named, and is only in the built-in or the fleet's
// registry. Whatever its tag names was packed from the same source.
func followsSource(md *v1alpha1.ModelDistribution) bool {
	if !modeluse.IsGenerated(md) || len(md.Spec.Targets.Registries) != 1 {
		return false
	}
	return isInFleet(md) || builtInUse(md).isTarget
}

// keepsImage reports whether the registry may have something at location that belongs to the object.
func (b observedBuiltIn) keepsImage() bool {
	return b.enabled && (b.isTarget || b.isUpload || b.isLeftover)
}

// packingWaitsFor returns why the model cannot be packed at the moment, or "".
func (b observedBuiltIn) packingWaitsFor(md *v1alpha1.ModelDistribution) string {
	switch {
	case !b.enabled: // the packing fails, and says why
		return ""
	case !b.answers && (b.isTarget || b.isSource):
		return b.whyAway()
	case b.uploadKey != "":
		return "its files are being uploaded. If the upload has stopped, continue it with " + uploadCommand(md)
	}
	return ""
}

func uploadCommand(md *v1alpha1.ModelDistribution) string {
	return fmt.Sprintf("shoal distribute FOLDER --namespace %s --name %s --model-name %s --version %s",
		md.Namespace, md.Name, md.Spec.ModelName, md.Spec.ModelVersion)
}

// withUploadAdvice replaces the error of a packing that has not found all of the uploaded image.
func withUploadAdvice(md *v1alpha1.ModelDistribution, err error) error {
	if !registries.IsUpload(md) || !packing.SourceLacksImage(err) {
		return err
	}
	files := "the model's files"
	if md.Status.Digest != "" {
		files = "the same files again"
	}
	return &sources.Error{Err: problem.New("the built-in registry does not have the image").
		Advise(problem.Models, "upload %s with %s", files, uploadCommand(md))}
}

// errNoImageVolume: containerd gives an image to every Pod of a node once it has it, and Pods have no login here.
var errNoImageVolume error = problem.New("containerd cannot read the built-in registry or that of "+
	"annotations, so they give no image volumes").Advise(problem.Models,
	"name a registry in spec.targets.registries, or set spec.targets.clusters.volume to CSI")

// canPullFrom reports whether clusters may pull from a location that has the image. Mirrors read the whole built-in
// registry, so the namespace is checked here, too: otherwise a forged status could name the image of another one.
func (o observed) canPullFrom(l registries.Location) bool {
	if draft.Is(l.Host) {
		return false
	}
	if l.InFleetRegistry() {
		return o.ownsInFleet && !o.wantsImageVolume
	}
	namespace, _, _ := strings.Cut(o.builtIn.location.Repository, "/")
	return l.Host != builtin.Host || !o.wantsImageVolume && builtin.InNamespace(l.Repository, namespace)
}

// readsBuiltIn reports whether a cluster's ModelReplica names an image in the built-in registry.
func (c observedCluster) readsBuiltIn() bool {
	l, _, err := registries.ImageLocation(&v1alpha1.ImageSource{Reference: c.reference})
	return err == nil && l.Host == builtin.Host
}

// cannotReachBuiltIn reports whether a cluster fails to read the built-in registry because it has other mirrors than
// the hub's cluster.
func (c observedCluster) cannotReachBuiltIn(b observedBuiltIn) bool {
	readable := c.condition(shoalv1alpha1.ConditionImageReadable)
	return c.name != b.cluster && c.readsBuiltIn() && readable.Status == metav1.ConditionFalse && readable.Reason == conditions.ReasonFailed
}

const unreachableAdvice = "only clusters that use the mirrors of the hub's cluster reach the built-in registry: " +
	"name a registry in spec.targets.registries. The cluster reports: "

// canRetire reports whether the object does not need its leftover any more.
func canRetire(o observed) bool {
	if !o.builtIn.isLeftover || !o.builtIn.enabled {
		return false
	}
	mayRead := func(c observedCluster) bool {
		isSilent := c.hasReplica && c.replica == nil
		return isSilent || c.readsBuiltIn()
	}
	// The status is no proof: a registry may have lost the image while the hub was down.
	unconfirmed := func(r observedRegistry) bool { return !r.copy.Succeeded }
	isCopied := !slices.ContainsFunc(o.registries, unconfirmed) && hasAllSignatures(o)
	losesNothing := o.packed == "" || isCopied
	return losesNothing && !slices.ContainsFunc(o.clusters, mayRead)
}

// freeBuiltIn deletes md's unfinished upload from the built-in registry, and with untag its image. Both stay if another
// ModelDistribution uses the same place.
func (h *reconciler) freeBuiltIn(ctx context.Context, md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution, untag bool) error {
	own, image := registries.BuiltInLocation(md), digest.Digest(md.Status.Digest)
	if modeluse.IsGenerated(md) || untag && isPacked(md) {
		if err := h.forgetImages(ctx, md, own); err != nil {
			return err
		}
	}
	if len(sharersOf(md, all)) > 0 {
		return nil
	}
	ownsTag := isPacked(md)
	if followsSource(md) {
		unadopted, err := h.hasUnadoptedImage(ctx, md)
		if err != nil {
			return err
		}
		ownsTag, image = !unadopted, "" // the tag may name an earlier or a later commit than the status
	}
	if untag && ownsTag {
		if err := h.packer.DeleteTagsOf(ctx, md.Namespace, image, []registries.Location{own}); err != nil {
			return err
		}
	}
	repo, err := h.packer.Registries.Open(ctx, md.Namespace, own)
	if err != nil {
		return err
	}
	defer repo.Close()
	return repo.EndReservation(ctx, own.Tag)
}

// sharersOf returns the other ModelDistributions that use md's place in the built-in registry.
func sharersOf(md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution) []*v1alpha1.ModelDistribution {
	return slices.DeleteFunc(otherUsers(md, all), func(other *v1alpha1.ModelDistribution) bool {
		b := builtInUse(other)
		isSynced := other.Status.ObservedGeneration == other.Generation &&
			apimeta.IsStatusConditionTrue(other.Status.Conditions, v1alpha1.ConditionSynced)
		isMovingOut := b.isLeftover && !isSynced
		needsImage := b.isTarget || b.isUpload || isMovingOut
		isIdle := other.Status.Phase == v1alpha1.PhaseIdle
		return !b.isOwn(registries.BuiltInLocation(md)) || !needsImage || isIdle
	})
}

// isBeingCopied reports whether md's image in the built-in registry is the source of an object that is not packed yet.
func isBeingCopied(md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution) bool {
	own := registries.BuiltInLocation(md)
	names := []string{own.Reference(), own.Reference() + "@" + md.Status.Digest, own.PinnedReference(digest.Digest(md.Status.Digest))}
	return slices.ContainsFunc(otherUsers(md, all), func(other *v1alpha1.ModelDistribution) bool {
		source := other.Spec.ModelSource.Image
		mayRead := other.Namespace == md.Namespace && source != nil
		return mayRead && !isPacked(other) && slices.Contains(names, source.Reference)
	})
}

// describeBuiltIn sets status.builtInImage and status.upload.
func describeBuiltIn(o observed, status *v1alpha1.ModelDistributionStatus) {
	b := o.builtIn
	switch {
	case b.enabled && (b.isTarget || b.isUpload):
		status.BuiltInImage = b.location.Reference()
	case b.retirement.Succeeded:
		status.BuiltInImage = ""
	}
	status.Upload = nil
	key := cmp.Or(b.uploadKey, b.signingKey)
	if key == "" || !o.deleting.IsZero() {
		return
	}
	status.Upload = &v1alpha1.UploadStatus{Key: conditions.Shorten(key)}
	switch {
	case !b.enabled:
		status.Upload.Refused, status.Upload.Message = true, "the built-in registry is turned off: "+
			"set the Helm value registry.enabled to true, or use shoal push and spec.modelSource.image"
	case !b.answers:
		status.Upload.Message = conditions.Shorten(b.whyAway())
	default:
		status.Upload.Namespace, status.Upload.Authorities = b.namespace, b.authorities
		status.Upload.Room = answerRoomRequest(b)
	}
}

// setDurable sets whether the image outlasts the loss of a node, if only the built-in registry has it.
func (w conditionWriter) setDurable() {
	kind, b := v1alpha1.ConditionDurable, w.o.builtIn
	then := "If that disk is lost, Shoal packs the model again"
	if b.isSource {
		then = "If that disk is lost, you have to upload the model again"
	}
	switch {
	case !b.enabled || !b.isTarget || len(w.o.locations) > 1:
		apimeta.RemoveStatusCondition(&w.status.Conditions, kind)
	case b.storage.NotDurable != "":
		w.set(kind, false, "NodeDisk", b.storage.NotDurable+". "+then)
	case b.storage.Bound:
		w.set(kind, true, conditions.ReasonDone, "the built-in registry has storage that does not depend on one node")
	case apimeta.FindStatusCondition(w.status.Conditions, kind) == nil:
		w.setState(kind, metav1.ConditionUnknown, conditions.ReasonWaiting, "the volume of the built-in registry is not known yet")
	}
}

// problem returns what a person has to correct about the registry for this object, or "".
func (b observedBuiltIn) problem() string {
	switch {
	case !b.isTarget:
		return ""
	case !b.enabled:
		return registries.ErrBuiltInOff.Error()
	case b.storage.NodeAway && b.isUpload:
		return "the built-in registry: " + b.storage.Problem + ". You then have to upload this model again"
	case b.lost:
		return b.whyAway()
	case b.storage.Problem != "":
		return "the built-in registry: " + b.storage.Problem
	}
	return ""
}

// requeueBuiltInUsers requests a reconciliation of the objects that use the built-in registry.
func (h *reconciler) requeueBuiltInUsers(ctx context.Context) {
	all, _ := h.listDistributions(ctx) // otherwise the next periodic reconciliation finds the change
	for i := range all {
		if b := builtInUse(&all[i]); cmp.Or(b.isTarget, b.isSource, b.isLeftover) {
			h.enqueue(ctrl.Request{NamespacedName: client.ObjectKeyFromObject(&all[i])}, 0)
		}
	}
}

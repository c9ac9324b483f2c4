package hub

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/docker/go-units"
	"github.com/opencontainers/go-digest"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
)

// observed is everything that plan and updateStatus know about a ModelDistribution besides its spec.
type observed struct {
	now time.Time
	// deleting is when the object was deleted, zero if it was not.
	deleting time.Time
	// conflictsWith names the conflicting object if this one is refused (registries.ConflictingDistribution).
	conflictsWith string
	// packed is status.digest: "" until one registry has the complete image.
	packed digest.Digest
	// packing is the operation that packs the model, or copies it if the source is an image.
	packing operationState
	// refresh is the result of pendingRefresh. If it is not "", packing makes the next image.
	refresh string
	// idle is about freeing a model that no Pod uses.
	idle observedIdle
	// draft is about Pods that get the model before it is packed.
	draft observedDraft
	// hasWaitingPod means that a Pod of the hub's cluster names the model's claim, and does not run yet.
	hasWaitingPod bool
	// endpoint is about an endpoint that the spec has got after the packing.
	endpoint observedEndpoint
	// inTheWay are the images of all objects that go, because a model waits for their room.
	inTheWay map[imageKey]bool
	// neededBytes is the size of a source that spec.maxBytes holds back, or 0.
	neededBytes int64
	// hubRegion, sourceRegion and sourceHost are those of registries.Borders.
	hubRegion, sourceRegion, sourceHost string
	// locations and registries are in the order of spec.targets.registries.
	locations  []registries.Location
	registries []observedRegistry
	// clusters are the clusters that the spec chooses, and others that still have a ModelReplica of the object.
	clusters []observedCluster
	// fleetErr is why the spec may choose more clusters than these.
	fleetErr error
	// pullLogins are the credentials with which clusters pull, by the index of the registry.
	pullLogins map[int]pullLogin
	// wantsMemory means that a node counts as preloaded only if it has the model in memory.
	wantsMemory bool
	// wantsImageVolume means that containerd pulls the image.
	wantsImageVolume bool
	// isForPods means that the object stands for the annotation of Pods.
	isForPods bool
	// ownsInFleet means that its only registry is the fleet's, with a repository of its own.
	ownsInFleet bool
	// builtIn is the object's use of the built-in registry. packingWaitsFor is why that delays the packing, or "".
	builtIn         observedBuiltIn
	packingWaitsFor string
	// imagesDeleted means that the tags were deleted from all registries.
	imagesDeleted bool
	// imageDeletion is the operation that deletes them.
	imageDeletion operationState
	// home is the result of homeCluster.
	home string
	// signatures is what the policy and the hub's key mean for the object.
	signatures observedSignatures
}

// observedRegistry is the state of one registry.
type observedRegistry struct {
	// before is the state in the object's status.
	before v1alpha1.RegistryState
	// copy is the operation that copies the image to the registry, or finds that the registry has it.
	copy operationState
	// ahead is the operation that copies finished layers to it during the packing.
	ahead operationState
	// signatures is the last result of the operation for its signatures. signaturesRun means that it runs again.
	signatures    signatureState
	signaturesRun bool
}

// hasImage reports whether the registry had the image when it was last checked.
func (r observedRegistry) hasImage() bool {
	switch {
	case r.copy.Succeeded:
		return true
	case r.copy.Err != nil || r.copy.Tries > 0:
		return false
	}
	return r.before == v1alpha1.RegistrySynced // this process has not checked yet
}

// observedCluster is the state of one cluster.
type observedCluster struct {
	name, region string
	// chosen means that the spec wants the model in the cluster.
	chosen bool
	// unreachable is why the hub cannot use the cluster, nil if it can.
	unreachable error
	// err is why the last change of the ModelReplica or its Secret failed.
	err error
	// replica is the ModelReplica as the cluster last reported it, nil if the hub has not seen it. reference is its image.
	replica   *shoalv1alpha1.ModelReplica
	reference string
	// hasReplica means that the cluster has a ModelReplica, as far as the hub knows. If the cluster does not answer,
	// hasReplica can be true while replica is nil.
	hasReplica bool
	// upToDate means that the ModelReplica matches the spec.
	upToDate bool
	// otherImage means that the ModelReplica is of an earlier object or commit, and cannot be changed to fit.
	// keepsOldImage is set instead while nodes would refuse the image of a refresh, or are fetching a draft.
	otherImage, keepsOldImage bool
	// moved means that the ModelReplica names another cluster as the home of its ModelDistribution.
	moved bool
	// secretErr is why a pull Secret that the ModelReplica has used could not be deleted.
	secretErr error
}

// replicaEnds reports whether the cluster's ModelReplica is deleted, and has not gone yet.
func (c observedCluster) replicaEnds() bool {
	return c.replica != nil && !c.replica.DeletionTimestamp.IsZero()
}

// hasPredecessor reports whether a ModelReplica has to go before the cluster can get the one that the spec wants.
func (c observedCluster) hasPredecessor() bool { return c.chosen && (c.replicaEnds() || c.otherImage) }

// condition returns a condition of the cluster's ModelReplica. It is empty if there is none.
func (c observedCluster) condition(kind string) metav1.Condition {
	if c.replica != nil {
		if found := apimeta.FindStatusCondition(c.replica.Status.Conditions, kind); found != nil {
			return *found
		}
	}
	return metav1.Condition{}
}

// pullLogin is a docker configuration with the entry of one registry, or the reason why there is none.
type pullLogin struct {
	clusters.Login
	err error
}

// observe collects what is known about md.
func (h *reconciler) observe(ctx context.Context, md *v1alpha1.ModelDistribution) (observed, error) {
	places := registries.BordersOf(&md.Spec, h.cfg.Region)
	o := observed{
		now: time.Now(), packed: digest.Digest(md.Status.Digest), locations: h.withMirrorsRoles(md, places.Registries),
		hubRegion: places.Hub, sourceRegion: places.SourceRegion, sourceHost: places.SourceHost,
		packing: h.packs.state(packKey(md)), wantsMemory: wantsMemory(&md.Spec),
		imageDeletion: h.copies.state(operationKey{md.UID, deleteOperation}),
	}
	o.imagesDeleted = o.imageDeletion.Succeeded
	o.wantsImageVolume = md.Spec.Targets.Clusters != nil && md.Spec.Targets.Clusters.Volume == v1alpha1.VolumeImage
	o.builtIn, o.isForPods, o.ownsInFleet = h.observeBuiltIn(md), followsSource(md), h.ownsInFleet(md)
	if o.packingWaitsFor = o.builtIn.packingWaitsFor(md); o.packingWaitsFor != "" && !o.packing.Succeeded {
		o.packing = operationState{Progress: packing.Progress{WaitsFor: o.packingWaitsFor}} // an earlier error is outdated
	}
	o.observeSize()
	if !md.DeletionTimestamp.IsZero() {
		o.deleting = md.DeletionTimestamp.Time
	}
	for _, l := range o.locations {
		key := operationKey{md.UID, l.Reference()}
		r := observedRegistry{copy: h.copies.state(key), ahead: h.aheads.state(key)}
		if k := slices.IndexFunc(md.Status.Registries, func(s v1alpha1.RegistryStatus) bool { return s.Reference == l.Reference() }); k >= 0 {
			r.before = md.Status.Registries[k].State
		}
		o.registries = append(o.registries, r)
	}
	var err error
	if o.conflictsWith, err = h.conflictOf(ctx, md); err != nil {
		return o, err
	}
	if err := h.observeClusters(ctx, md, &o); err != nil {
		return o, err
	}
	h.observeSignatures(md, &o)
	o.observeRefresh(md, h.holds.state(operationKey{md.UID, holdOperation}))
	o.endpoint = h.observeEndpoint(md)
	o.inTheWay = h.roomChoice.inTheWay(o.now)
	o.observeIdle(md, h.holds.state(operationKey{md.UID, idleOperation}))
	o.hasWaitingPod = h.cfg.HasWaitingPod != nil && h.cfg.HasWaitingPod(ctx, md)
	h.observeDraft(ctx, md, &o)
	return o, nil
}

// observeSize notes a source that is too large. With the limit 0, its packing has not failed, but waits.
func (o *observed) observeSize() {
	size, ok := errors.AsType[*packing.SizeError](o.packing.Err)
	if !ok {
		return
	}
	o.neededBytes = size.Bytes
	if size.Limit == 0 {
		o.packing.Err = nil
		o.packing.Progress.WaitsFor = "the source has " + units.BytesSize(float64(size.Bytes)) +
			", and waits until spec.maxBytes allows that. If Pods have asked for the model, see their Events"
	}
}

// recordResults copies the results of packing and copying into the status of md. resultUnsaved means that the status in the
// API server does not have the digest of the packed image, or the answer to a refresh, yet.
func (h *reconciler) recordResults(md *v1alpha1.ModelDistribution) (resultUnsaved bool) {
	recordTidying(&md.Status, h.holds.state(operationKey{md.UID, tidyOperation}))
	pack, before := h.packingOf(md), record.ImageOf(md)
	resultUnsaved = answerRefresh(md, pack, h.holds.state(operationKey{md.UID, holdOperation}))
	if !isPacked(md) && recordPacking(md, pack) {
		rememberEarlier(md, before, time.Now())
		return true // the copies are still those of an earlier image
	}
	for _, l := range registries.Locations(&md.Spec) {
		if result, ok := h.copies.state(operationKey{md.UID, l.Reference()}).Result.(copyResult); ok && result.Bytes > 0 && isPacked(md) {
			md.Status.Bytes = result.Bytes
		}
	}
	recordIdling(md, h.holds.state(operationKey{md.UID, idleOperation}))
	return resultUnsaved
}

func wantsMemory(spec *v1alpha1.ModelDistributionSpec) bool {
	c := spec.Targets.Clusters
	return c != nil && c.PreloadConfig != nil && c.PreloadConfig.Tier == v1alpha1.TierMemory
}

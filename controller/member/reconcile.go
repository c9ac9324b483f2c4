package member

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/kube"
)

// driverRestartTime is how long the peers may need to restart. The kubelet does not know their CSI driver during that time.
const driverRestartTime = 2 * time.Minute

// secretDelay is how long after a ModelReplica its pull Secret may arrive. The hub writes them in this order, because the
// ModelReplica owns the Secret.
const secretDelay = 30 * time.Second

// reconcileAll reads the cluster from the cache, sends the desired set, and reconciles what has changed.
func (m *reconciler) reconcileAll(ctx context.Context) (ctrl.Result, error) {
	objects, err := m.listObjects(ctx)
	if err != nil {
		return ctrl.Result{}, err
	}
	region := m.region.state()
	objects.imageProgress, objects.expected = region.images, region.expected
	m.nodeEvents.record(objects.nodes, region.problems)
	states, err := m.replicaStates(ctx, objects, &region)
	if err != nil {
		return ctrl.Result{}, err
	}
	announced, err := m.readAnnouncements(ctx, objects.replicas, time.Now())
	if err != nil {
		return ctrl.Result{}, err
	}
	m.region.setExpected(objects.replicaNames(), objects.nodeNames())
	m.region.setUnfinished(announced.models, states)
	if m.scheduling != nil {
		m.scheduling.RegionChanged()
	}
	var requeueAfter time.Duration // 0: until the next event
	postponed := m.podImages.update(objects, time.Now())
	postponed = m.tables.update(objects, announced.models, time.Now()) || postponed
	if region.err == nil {
		set := desiredSet(states, announced.layers...)
		set.PodImages = m.podImages.byNode
		set.Unfinished = m.tables.desired(objects, announced.models, region.requested, m.cfg.Signatures)
		m.last.set = set
		if region.err = m.region.sendDesiredSet(ctx, set); region.err != nil {
			requeueAfter = minRetryDelay
		} else if m.prefetcher != nil { // now the mirrors may read the registries
			m.prefetcher.setWanted(announced.layers)
		}
	}
	if !m.driverMissingSince.IsZero() {
		if left := driverRestartTime - time.Since(m.driverMissingSince); left > 0 {
			requeueAfter = cmp.Or(requeueAfter, left)
		}
	}
	m.cacheOutdated = false
	failed := errors.Join(m.deleteLeftovers(ctx, objects.leftovers), m.deleteEnded(ctx, announced.ended))
	// Running Pods cause no pass, and an outage gets older without any event.
	poll := m.outages.update(states, region.err != nil, time.Now()) || len(objects.leftovers) > 0 || announced.pending
	now := time.Now()
	obstacles, isEarly := findObstacles(objects, states, &region, now)
	unserved, _ := unservedByPeers(objects, now)
	m.last = lastPass{objects, &region, m.last.set, obstacles, unserved}
	failed = errors.Join(failed, addFluidObstacles(ctx, obstacles, objects, m.client, now))
	m.obstacles.set(obstacles)
	poll = m.podEvents.record(ctx, obstacles, unsignedEvents(states)...) || poll || isEarly
	poll = m.podEvents.recordWaiting(objects, obstacles, region.waits) || poll
	for _, s := range states {
		s.stuck = obstacles[s.replica.Name]
		poll = poll || s.awaitsSecret || s.noImageVolumes != ""
	}
	recheck, err := m.reconcileChanged(ctx, states, objects)
	if poll {
		requeueAfter = sooner(requeueAfter, maxRetryDelay)
	}
	if m.cacheOutdated || postponed {
		requeueAfter = time.Second
	}
	return ctrl.Result{RequeueAfter: sooner(requeueAfter, recheck)}, errors.Join(failed, err)
}

// replicaStates returns what is known about each ModelReplica before its volumes are planned.
func (m *reconciler) replicaStates(ctx context.Context, objects *clusterObjects, region *regionState) ([]*replicaState, error) {
	hasDriver, noPeerNodes := objects.hasDriver(), objects.peersScaledToZero()
	switch {
	case hasDriver, noPeerNodes: // the peer of the next node gets the time of a restart
		m.driverMissingSince = time.Time{}
	case m.driverMissingSince.IsZero():
		m.driverMissingSince = time.Now()
	}
	driverRestarts := !hasDriver && time.Since(m.driverMissingSince) < driverRestartTime
	nodes := preloadNodes{objects.nodes, map[string][]string{}}
	peers := selectedPeers{objects.peers, map[string]peerCount{}}
	var webhookProblem, noImageVolumes string
	if m.webhook != nil {
		webhookProblem = m.webhook.Problem()
	}
	if slices.ContainsFunc(objects.replicas, func(r shoalv1alpha1.ModelReplica) bool { return r.Spec.Volume == v1alpha1.VolumeImage }) {
		noImageVolumes = m.noImageVolumes(ctx, objects.nodes)
	}
	states := make([]*replicaState, len(objects.replicas))
	for i := range objects.replicas {
		r := &objects.replicas[i]
		s := &replicaState{
			replica: r, region: region, candidates: nodes.forReplica(r),
			preferred: m.scheduling != nil, hasDriver: hasDriver, driverRestarts: driverRestarts, noPeerNodes: noPeerNodes,
			webhookProblem: webhookProblem, noImageVolumes: noImageVolumes,
			policy: m.cfg.Signatures, signedFor: signedFor(m.cfg.Signatures, r, objects.namespaces),
		}
		s.awaitsDraft = awaitsDraft(r, objects.volumes[r.UID], region)
		s.peers = peers.among(r, s.candidates)
		var err error
		if s.login, s.loginErr, err = mirrorLogin(ctx, m.client, m.cfg.Namespace, r); err != nil {
			return nil, err
		}
		s.awaitsSecret = errors.Is(s.loginErr, errSecretNotWritten) && time.Since(r.CreationTimestamp.Time) < secretDelay
		if err := s.readImages(ctx, m.client, m.cfg.Namespace); err != nil {
			return nil, err
		}
		if s.claimUnused, err = m.isUnusedCheckpoint(ctx, r); err != nil {
			return nil, err
		}
		states[i] = s
	}
	return states, nil
}

// reconcileReplica creates and deletes the volumes of a ModelReplica, and writes its status.
func (m *reconciler) reconcileReplica(ctx context.Context, s *replicaState, objects *clusterObjects) error {
	r := s.replica.DeepCopy()
	s.replica = r
	if err := kube.AddFinalizer(ctx, m.client, r, kube.MemberFinalizer); err != nil {
		return m.retryConflict(client.IgnoreNotFound(err))
	}
	existing := objects.volumes[r.UID]
	deleted := !r.DeletionTimestamp.IsZero()
	if err := m.updateUsers(ctx, existing, deleted || existing.hasOtherKind(r)); err != nil {
		return err
	}
	s.users = slices.Concat(slices.Collect(maps.Values(existing.users))...)
	fluid := objects.fluid[r.UID]
	if err := errors.Join(m.findMinimums(ctx, r, objects), m.findFluidVolumes(ctx, r, existing, fluid)); err != nil {
		return err
	}
	refused, err := m.createNamespaces(ctx, r, objects.namespaces)
	if err != nil {
		return err
	}
	allowed, unchecked := withoutUnchecked(s.policy, r, existing)
	if s.unchecked = unchecked; !s.awaitsDraft {
		s.plan = planVolumes(allowed, existing, objects.namespaces)
	}
	s.plan.problems = append(refused, s.plan.problems...)
	s.plan.planFluid(r, existing, objects, m.cfg.FluidProfile)
	if len(s.plan.fluidWaits) > 0 {
		clear(m.fluidLists) // Shoal or Fluid is about to change an object
	}
	if err := errors.Join(m.applyVolumePlan(ctx, r, &s.plan), m.completeClaims(ctx, existing)); err != nil {
		return err
	}
	allAreDeleted := deleted && len(existing.pvs)+len(existing.pvcs) == 0
	allAreHandedOver := handsOver(r, existing) && len(s.plan.handOver) == 0
	isGone := allAreDeleted || allAreHandedOver
	if isGone && fluid.isEmpty() {
		return m.retryConflict(client.IgnoreNotFound(kube.RemoveFinalizer(ctx, m.client, r, kube.MemberFinalizer)))
	}
	before := r.Status.DeepCopy()
	s.updateStatus()
	s.hideOtherPods()
	if equality.Semantic.DeepEqual(before, &r.Status) {
		return nil
	}
	err = m.client.Status().Update(ctx, r)
	if err == nil {
		conditions.RecordEvents(m.nodeEvents.events, r, before.Conditions, r.Status.Conditions)
	}
	return m.retryConflict(client.IgnoreNotFound(err))
}

// retryConflict drops the error that means that the cache was outdated. Instead, everything is reconciled again after a
// second.
func (m *reconciler) retryConflict(err error) error {
	if apierrors.IsConflict(err) {
		m.cacheOutdated = true
		return nil
	}
	return err
}

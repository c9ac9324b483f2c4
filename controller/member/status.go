package member

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// replicaState is everything that a member knows about one ModelReplica.
type replicaState struct {
	replica *shoalv1alpha1.ModelReplica
	region  *regionState
	// candidates are the nodes that may preload the model.
	candidates []string
	// peers are the candidates that should run a peer.
	peers peerCount
	// trackerLost and peersLost mean that an outage of the tracker, or of peers that preload the model, has lasted
	// longer than a restart.
	trackerLost, peersLost bool
	// stuck is what keeps the model from Pods and preloads on nodes.
	stuck []obstacle
	// login is how mirrors log in to the registry. loginErr is why the pull Secret cannot be used.
	login    *wire.Login
	loginErr error
	images   preloadImages
	// awaitsSecret means that the ModelReplica is new, and that the hub is about to write its pull Secret. A mirror
	// would try the image without a login, and the status would ask for the Secret that the user has given.
	awaitsSecret bool
	// awaitsDraft means that its claim waits until a node has the draft.
	awaitsDraft bool
	plan        volumePlan
	// users are the Pods that use deleted PVCs, or the PVCs of a deleted ModelReplica.
	users []string
	// claimUnused is the result of isUnusedCheckpoint.
	claimUnused bool
	// hasDriver means that at least one node has the CSI driver. driverRestarts means that none has it, but one had it
	// less than driverRestartTime ago.
	hasDriver, driverRestarts bool
	// noPeerNodes is the result of peersScaledToZero.
	noPeerNodes bool
	// preferred means that new Pods prefer the nodes that have the model, unless there is a webhookProblem.
	preferred      bool
	webhookProblem string
	// noImageVolumes is why Pods of this cluster cannot mount image volumes, or "".
	noImageVolumes string
	// policy may be nil. signedFor is the namespace whose rule applies to preloads. unchecked is why the policy forbids
	// the kind of volume, or "".
	policy               *signature.Policy
	signedFor, unchecked string
}

// updateStatus writes what is known into the status of the ModelReplica. It reads only s and the clock. What is not known at
// the moment, for example because the tracker does not answer, stays as it was. Whatever it reads of s.region has to be
// among s.inputs.
func (s *replicaState) updateStatus() {
	r := s.replica
	if r.Status.ObservedGeneration != r.Generation {
		r.Status.Nodes.WithImages = 0 // it may be about other images
	}
	r.Status.ObservedGeneration = r.Generation
	if m, complete := s.countedNodes(); complete {
		r.Status.Nodes = nodesStatus(&m)
		r.Status.Nodes.WithImages, _ = s.countImages(&m)
		r.Status.InMemory, r.Status.Downloading = "", m.Fetching > 0
		if m.Wanted > 0 {
			r.Status.InMemory = fmt.Sprintf("%d/%d", m.InMemory, m.Wanted)
		}
	}
	r.Status.Draft, r.Status.DraftProblem = s.describeDraft()
	r.Status.EarlierImages, r.Status.ClaimUnused = s.region.earlierUsers(r), s.claimUnused
	r.Status.Nodes.Preferred = s.preferred && s.webhookProblem == ""
	s.setVolumesReady()
	s.setImageReadable()
	s.setPreloaded()
	s.setSigned()
	s.setReady()
	s.setHealthy()
	ready := apimeta.FindStatusCondition(r.Status.Conditions, shoalv1alpha1.ConditionReady)
	conditions.SetStalled(&r.Status.Conditions, r.Generation, conditions.ObstacleOf(*ready), time.Now())
}

// countedNodes returns the counts of the tracker. complete is false while they must not be used. Nodes whose peer the
// tracker does not know are added as wanted and silent.
func (s *replicaState) countedNodes() (m wire.ModelStatus, complete bool) {
	m, ok := s.region.modelStatus(s.replica)
	if unknown := s.peers.expected - m.Wanted; unknown > 0 {
		m.Wanted, m.Silent, m.ReadyAt = m.Wanted+unknown, m.Silent+unknown, time.Time{}
	}
	return m, ok && s.region.err == nil && s.region.settled
}

func nodesStatus(m *wire.ModelStatus) v1alpha1.NodesStatus {
	n := v1alpha1.NodesStatus{Wanted: m.Wanted, OnDisk: m.OnDisk, InMemory: m.InMemory, Failed: m.Failed, Throttled: m.Throttled}
	n.SecondCopies = m.SecondCopies.Count
	if !m.ReadyAt.IsZero() {
		n.ReadyAt = new(metav1.NewTime(m.ReadyAt))
	}
	for _, f := range m.Failures {
		reason := stuck.Other
		if f.Reason == stuck.NotSigned {
			reason = f.Reason
		}
		n.Failures = append(n.Failures, v1alpha1.NodeFailure{Node: f.Node, Reason: reason, Message: f.Message})
	}
	return n
}

func (s *replicaState) setCondition(kind string, state metav1.ConditionStatus, reason, message string) {
	apimeta.SetStatusCondition(&s.replica.Status.Conditions, metav1.Condition{
		Type: kind, Status: state, Reason: reason, Message: conditions.Fit(kind, message), ObservedGeneration: s.replica.Generation,
	})
}

// keepCondition leaves a condition as it is if it belongs to the current generation. Otherwise it becomes Unknown.
func (s *replicaState) keepCondition(kind, reason, message string) {
	c := apimeta.FindStatusCondition(s.replica.Status.Conditions, kind)
	if c == nil || c.ObservedGeneration != s.replica.Generation || c.Reason == conditions.ReasonUninstalled {
		s.setCondition(kind, metav1.ConditionUnknown, reason, message)
	}
}

// hasReason reports whether a condition has a reason. With it, a problem stays in the status when the controller
// restarts, and does not know any more how long the problem has lasted.
func (s *replicaState) hasReason(kind, reason string) bool {
	c := apimeta.FindStatusCondition(s.replica.Status.Conditions, kind)
	return c != nil && c.Reason == reason
}

// setVolumesReady sets whether Pods can mount the model.
func (s *replicaState) setVolumesReady() {
	kind, r := shoalv1alpha1.ConditionVolumesReady, s.replica
	wasReady := apimeta.IsStatusConditionTrue(r.Status.Conditions, kind)
	restarts := wasReady && s.driverRestarts
	expectsDriver := restarts || s.noPeerNodes
	slices.Sort(s.users)
	switch {
	case !r.DeletionTimestamp.IsZero() && len(s.users) > 0:
		message := "the model is deleted, and stays until the end of these Pods, which use it: " + words.FirstOf(s.users, ", ")
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonInUse, strings.Join(append([]string{message}, s.plan.problems...), ". "))
	case !r.DeletionTimestamp.IsZero():
		steps := slices.Concat([]string{"the model is being deleted"}, s.plan.fluidWaits, s.plan.problems)
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonDeleting, strings.Join(steps, ". "))
	case s.awaitsDraft:
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonWaiting, "the PVC is created when a node has fetched the model's draft")
	case s.unchecked != "":
		s.setCondition(kind, metav1.ConditionFalse, reasonVolumeNotChecked, s.unchecked)
	case r.Spec.Volume == v1alpha1.VolumeImage && s.noImageVolumes != "":
		s.setCondition(kind, metav1.ConditionFalse, "NoImageVolumes", s.noImageVolumes)
	case s.plan.noFluid != "":
		s.setCondition(kind, metav1.ConditionFalse, "NoFluid", s.plan.noFluid)
	case r.Spec.Volume == v1alpha1.VolumeImage:
		s.setCondition(kind, metav1.ConditionTrue, conditions.ReasonDone, "Pods mount it as an image volume with the image "+r.Spec.Reference)
	case len(s.plan.problems) > 0:
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonFailed, words.FirstOf(s.plan.problems, "; "))
	case !s.hasDriver && !expectsDriver:
		s.setCondition(kind, metav1.ConditionFalse, "DriverMissing", "no node has the CSI driver "+Driver+", which mounts models: check that the Pods of the DaemonSet shoal-peer run")
	case len(s.plan.fluidWaits) > 0 && r.Spec.Volume == v1alpha1.VolumeFluid:
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonWaiting, words.FirstOf(s.plan.fluidWaits, "; "))
	case len(s.plan.pending) > 0:
		message := fmt.Sprintf("the PVC %s is not bound yet in %s", r.Spec.ClaimName, words.FirstOf(s.plan.pending, ", "))
		if len(s.users) > 0 {
			message += ". A deleted PVC is created again after the end of these Pods, which use it: " + words.FirstOf(s.users, ", ")
		}
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonWaiting, message)
	default:
		s.setCondition(kind, metav1.ConditionTrue, conditions.ReasonDone, fmt.Sprintf("Pods mount it through the PVC %s, in %s", r.Spec.ClaimName, words.Count(len(r.Spec.Namespaces), "namespace", "namespaces")))
	}
}

// setImageReadable sets whether a node without the model can fetch it. One mirror that can read the image is enough.
func (s *replicaState) setImageReadable() {
	kind, r := shoalv1alpha1.ConditionImageReadable, s.replica
	if s.loginErr != nil && s.login == nil {
		reason := "SecretUnusable"
		if errors.Is(s.loginErr, errSecretNotWritten) {
			reason = conditions.ReasonWaiting
		}
		s.setCondition(kind, metav1.ConditionFalse, reason, conditions.OneLine(s.loginErr))
		return
	}
	m, _ := s.region.modelStatus(r)
	damaged := slices.IndexFunc(s.stuck, func(o obstacle) bool { return o.Reason == stuck.ImageDamaged })
	switch p, blocks := mirrorProblem(s.region.delivery); {
	case s.region.err != nil:
		s.keepCondition(kind, conditions.ReasonTrackerUnreachable, trackerMessage(s.region.err))
	case blocks:
		s.setCondition(kind, metav1.ConditionFalse, p.reason, p.message)
	case m.MirrorState != "Failed" && damaged >= 0: // the mirror's own verdict covers no layer's bytes
		s.setCondition(kind, metav1.ConditionFalse, stuck.ImageDamaged, s.stuck[damaged].String())
	case m.MirrorState == "Ready":
		s.setCondition(kind, metav1.ConditionTrue, conditions.ReasonDone, "the region's mirror can read the image")
	case m.MirrorState == "Failed":
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonFailed, m.MirrorError)
	default:
		s.keepCondition(kind, conditions.ReasonWaiting, "no mirror has said yet whether it can read the image: if this does not change, check that the region's mirror runs")
	}
}

func trackerMessage(err error) string { return "the region's tracker: " + conditions.OneLine(err) }

// setPreloaded sets whether all nodes that should preload the model have it.
func (s *replicaState) setPreloaded() {
	kind, p := shoalv1alpha1.ConditionPreloaded, s.replica.Spec.PreloadConfig
	if p == nil {
		s.setCondition(kind, metav1.ConditionTrue, conditions.ReasonNoneWanted, "preloadConfig is not set, so no node has to preload the model")
		return
	}
	if !s.replica.DeletionTimestamp.IsZero() {
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonDeleting, "no node preloads a deleted model")
		return
	}
	if s.region.err != nil {
		s.keepCondition(kind, conditions.ReasonTrackerUnreachable, trackerMessage(s.region.err))
		return
	}
	m, complete := s.countedNodes()
	n := s.replica.Status.Nodes
	held := conditions.NodesHolding(n, p.Tier == v1alpha1.TierMemory)
	_, images := s.countImages(&m)
	switch {
	case !complete:
		s.keepCondition(kind, conditions.ReasonWaiting, "the region's tracker waits for the reports of the nodes")
	case n.Wanted == 0 && s.replica.Spec.Paused:
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonPaused, "spec.paused is true, and no node has the model yet")
	case n.Wanted == 0:
		p := s.noNodes()
		s.setCondition(kind, metav1.ConditionFalse, p.reason, p.message)
	case n.Failed > 0:
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonFailed, fmt.Sprintf("%d of %d nodes cannot get the model: %s: %s", n.Failed, n.Wanted, n.Failures[0].Node, n.Failures[0].Message))
	case m.Silent > 0 && (s.peersLost || s.hasReason(kind, reasonPeersDown)):
		s.setCondition(kind, metav1.ConditionFalse, reasonPeersDown, s.peersDownMessage(&m))
	case images.reason == conditions.ReasonImagesFailed, images.reason != "" && held >= n.Wanted:
		s.setCondition(kind, metav1.ConditionFalse, images.reason, images.message)
	case held < n.Wanted:
		var throttled []string
		for _, n := range m.ThrottledNodes {
			throttled = append(throttled, ". "+n.Node+": "+n.Message)
		}
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonInProgress, fmt.Sprintf("%d of %d nodes hold it", held, n.Wanted)+conditions.PreloadOutlook(n)+words.FirstOf(throttled, "")+secondCopies(&m))
	case p.NodeCount != nil && n.Wanted < *p.NodeCount && !s.replica.Spec.Paused:
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonTooFewNodes, fmt.Sprintf("%s it, and preloadConfig.nodeCount is %d: no other ready node has the labels of preloadConfig.nodeSelector and runs Shoal", words.Count(int(n.Wanted), "node holds", "nodes hold"), *p.NodeCount))
	default:
		s.setCondition(kind, metav1.ConditionTrue, conditions.ReasonDone, words.Count(int(n.Wanted), "node holds", "nodes hold")+" it"+secondCopies(&m))
	}
}

// setReady sets whether Pods can use the model. It does not depend on Preloaded, which only makes Pods start faster.
func (s *replicaState) setReady() {
	unknown := ""
	for _, kind := range []string{shoalv1alpha1.ConditionVolumesReady, shoalv1alpha1.ConditionImageReadable} {
		c := apimeta.FindStatusCondition(s.replica.Status.Conditions, kind)
		switch c.Status {
		case metav1.ConditionFalse:
			s.setCondition(shoalv1alpha1.ConditionReady, metav1.ConditionFalse, c.Reason, c.Message)
			return
		case metav1.ConditionUnknown:
			unknown = c.Message
		}
	}
	signed := apimeta.FindStatusCondition(s.replica.Status.Conditions, shoalv1alpha1.ConditionSigned)
	if signed != nil && signed.Reason == conditions.ReasonNotSigned {
		s.setCondition(shoalv1alpha1.ConditionReady, metav1.ConditionFalse, signed.Reason, signed.Message)
		return
	}
	if unknown != "" {
		s.setCondition(shoalv1alpha1.ConditionReady, metav1.ConditionUnknown, conditions.ReasonWaiting, unknown)
		return
	}
	s.setCondition(shoalv1alpha1.ConditionReady, metav1.ConditionTrue, conditions.ReasonDone, "Pods can use it")
}

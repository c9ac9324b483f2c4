package member

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Reasons that only a member finds.
const (
	reasonNoTracker    = "NoTracker"
	reasonPeersDown    = "PeersDown"
	reasonPodUnserved  = "PodUnserved"
	reasonNoSteering   = "NoSteering"
	reasonStaleLabel   = "StaleLabel"
	reasonMissedNodes  = "MissedNodes"
	reasonTooManyNodes = "TooManyNodes"
)

// outageGrace is how long an outage of the tracker or of a peer counts as a restart. It includes the time to pull
// Shoal's image.
const outageGrace = time.Minute

// silenceNoticed is how long after a peer's last report the tracker calls it silent.
const silenceNoticed = 30 * time.Second

// outages remembers when the current outages began.
type outages struct {
	tracker time.Time               // zero while it answers
	peers   map[types.UID]time.Time // by ModelReplica: since when wanted nodes are silent
}

// update sets trackerLost and peersLost of all states. It reports whether an outage is still within outageGrace.
func (o *outages) update(states []*replicaState, trackerDown bool, now time.Time) (recent bool) {
	lasts := func(since time.Time) bool {
		recent = recent || now.Sub(since) < outageGrace
		return now.Sub(since) >= outageGrace
	}
	before := *o
	*o = outages{peers: map[types.UID]time.Time{}}
	if trackerDown {
		o.tracker = cmp.Or(before.tracker, now)
	}
	for _, s := range states {
		s.trackerLost = trackerDown && lasts(o.tracker)
		if m, complete := s.countedNodes(); complete && m.Silent > 0 {
			began := now
			if counted, _ := s.region.modelStatus(s.replica); counted.Silent > 0 {
				began = now.Add(-silenceNoticed)
			}
			since := cmp.Or(before.peers[s.replica.UID], began)
			o.peers[s.replica.UID], s.peersLost = since, lasts(since)
		}
	}
	return recent
}

// fault is something that a person has to correct. The zero value means none.
type fault struct{ reason, message string }

// describeCommand returns the command that shows why the Pods of a component do not run.
func describeCommand(component string) string {
	return "kubectl describe pods -A -l " + podLabels(component).String()
}

// setHealthy sets whether the cluster has a problem with the delivery of the model. While something is not known, for
// example after a restart of the tracker, the condition stays as it is.
func (s *replicaState) setHealthy() {
	kind, region := shoalv1alpha1.ConditionHealthy, s.region.delivery
	m, complete := s.countedNodes()
	switch {
	case s.trackerLost && !s.hasReason(kind, reasonNoTracker): // once, because the error differs with each try
		s.setCondition(kind, metav1.ConditionFalse, reasonNoTracker, fmt.Sprintf(
			"the region's tracker does not answer, so the other conditions may be outdated: run %s in the cluster of the region, "+
				"or correct the Helm value region.tracker (%s)", describeCommand("tracker"), conditions.OneLine(s.region.err)))
		return
	case !complete || region != nil && region.Mirrors == 0 && !region.NoMirror || s.preferred && s.region.waitingPods == nil:
		s.keepCondition(kind, conditions.ReasonWaiting, "the region's tracker has not reported the state of mirrors and nodes yet")
		return
	}
	mirror, _ := mirrorProblem(region)
	var reason string
	var messages []string
	for _, p := range slices.Concat(
		[]fault{mirror, refusedNodes(region)}, s.stuckProblems(),
		[]fault{s.unservedPods(&m), s.staleLabels(), isolatedPeers(region), s.brokenWebhook(), s.refusedList(), s.missedNodes()},
	) {
		if p.reason != "" {
			reason, messages = cmp.Or(reason, p.reason), append(messages, conditions.Shorten(p.message))
		}
	}
	if reason == "" {
		s.setCondition(kind, metav1.ConditionTrue, conditions.ReasonDone, "mirrors and peers report no problem")
		return
	}
	s.setCondition(kind, metav1.ConditionFalse, reason, strings.Join(messages, ". Also, "))
}

// mirrorProblem returns the problem of the region's mirrors. blocks means that no mirror can deliver a model. region
// may be nil.
func mirrorProblem(region *wire.RegionStatus) (p fault, blocks bool) {
	switch {
	case region == nil:
	case region.NoMirror:
		return fault{conditions.ReasonNoMirror, fmt.Sprintf(
			"no mirror reports to the region's tracker, so a node can get the model only from another node: run %s in the cluster of the region. "+
				"If the Pod is Pending, correct the Helm values mirror.nodeSelector, mirror.tolerations or mirror.resources. "+
				"If its claim gets no volume, run kubectl delete statefulset,pvc -A -l %s, "+
				"then correct the Helm values under mirror.storage. "+
				"With mirror.replicas=2, one mirror may fail", describeCommand("mirror"), podLabels("mirror"))}, true
	case region.FullMirrors.Count > 0:
		full := region.FullMirrors
		return fault{conditions.ReasonMirrorFull, fmt.Sprintf("%d of %s unable to store more: %s: %s",
			full.Count, words.Count(int(region.Mirrors), "mirror is", "mirrors are"), full.First.Node, full.First.Message,
		)}, region.RefusingMirrors.Count == region.Mirrors
	}
	return fault{}, false
}

// isolatedPeers returns the problem of nodes that cannot reach other nodes. They still get models, from the mirror.
func isolatedPeers(region *wire.RegionStatus) fault {
	if region == nil || region.IsolatedNodes.Count == 0 {
		return fault{}
	}
	nodes := region.IsolatedNodes
	return fault{wire.ProblemPeersUnreachable, fmt.Sprintf("%s cannot reach other peers: %s: %s",
		words.Count(int(nodes.Count), "node", "nodes"), nodes.First.Node, nodes.First.Message)}
}

// refusedNodes returns the problem of nodes beyond the tracker's limit.
func refusedNodes(region *wire.RegionStatus) fault {
	if region == nil || region.RefusedNodes.Count == 0 {
		return fault{}
	}
	nodes := region.RefusedNodes
	return fault{reasonTooManyNodes, fmt.Sprintf("the status leaves out %s, such as %s: %s",
		words.Count(int(nodes.Count), "node", "nodes"), nodes.First.Node, nodes.First.Message)}
}

// unservedPods returns the problem of Pods that wait for a node with the model, while no node has it or will get it.
func (s *replicaState) unservedPods(m *wire.ModelStatus) fault {
	pods, advice := s.region.waitingPods[s.replica.Name], s.region.advice[s.replica.Name]
	if advice.Obstacle != "" {
		return fault{reasonPodUnserved, advice.Obstacle + ". Correct that, or create the Pod without shoal.dev/schedule: required"}
	}
	if len(pods) == 0 || advice.Expected || m.HoldersRevision != "" || m.Wanted > 0 || m.Fetching > 0 || len(s.region.requested[s.replica.Name]) > 0 {
		return fault{}
	}
	fix := "no node that could fetch it has room for them: add a node with a peer " +
		"(autoscalers do that only with the Helm value steering.placeholders, since Kubernetes 1.30)"
	if s.replica.Spec.Paused {
		fix = "it is paused: set spec.paused to false"
	}
	return fault{reasonPodUnserved, fmt.Sprintf(
		"Pods with shoal.dev/schedule: required stay Pending (%s), because no node has the model, and %s, or create the Pods without that label",
		words.FirstOf(pods, ", "), fix)}
}

// staleLabels returns the problem of nodes that have the label for a model, but not the model.
func (s *replicaState) staleLabels() fault {
	nodes := s.region.staleLabels[s.replica.Name]
	if len(nodes) == 0 {
		return fault{}
	}
	return fault{reasonStaleLabel, fmt.Sprintf(
		"new Pods with shoal.dev/schedule: required can land on %s and wait there: the peer does not report the model, "+
			"but the node keeps its label for a Pod that runs there. Run shoal doctor, and cordon the node until it is repaired",
		words.FirstOf(nodes, ", "))}
}

// missedNodes returns the problem of Pods that had to download the model, although a node with it had room.
func (s *replicaState) missedNodes() fault {
	advice := s.region.advice[s.replica.Name]
	if advice.Missed == 0 {
		return fault{}
	}
	return fault{reasonMissedNodes, fmt.Sprintf(
		"in the last hour, %d Pods (such as %s) started on nodes without the model, although nodes with it had room. "+
			"The scheduler looks only at a sample of a large cluster: set the Helm value steering.strong=true", advice.Missed, advice.LastMissed)}
}

// brokenWebhook returns the problem that new Pods are not steered.
func (s *replicaState) brokenWebhook() fault {
	if s.webhookProblem == "" {
		return fault{}
	}
	return fault{reasonNoSteering, "new Pods may not prefer the nodes with the model, and get no model by their annotation, " +
		"because Shoal's webhook does not work: " + s.webhookProblem}
}

// refusedList returns the problem of a claim on which Shoal cannot list the nodes with the model.
func (s *replicaState) refusedList() fault {
	refusal := s.region.advice[s.replica.Name].Refusal
	if refusal == "" {
		return fault{}
	}
	return fault{reasonNoSteering, "new Pods may not prefer the nodes with the model, because Shoal cannot change its claim. " +
		"Allow that, or delete the claim when no Pod uses it, and Shoal creates another one (" + refusal + ")"}
}

// noNodes says why no node preloads the model. That needs a person only if the selector has found nodes.
func (s *replicaState) noNodes() fault {
	selector := labels.Set{}
	for name, value := range s.replica.Spec.PreloadConfig.NodeSelector {
		selector[name] = string(value)
	}
	noPeer := "no node that preloadConfig selects runs Shoal's peer: correct the Helm values peer.nodeSelector and peer.tolerations, " +
		"or run " + describeCommand("peer")
	switch {
	case len(selector) == 0:
		return fault{conditions.ReasonNoNodes, noPeer}
	case len(s.candidates) > 0:
		return fault{stuck.NoPeer, noPeer}
	}
	return fault{conditions.ReasonNoNodes, fmt.Sprintf(
		"preloadConfig.nodeSelector (%s) matches no node that is ready: unless its pool has scaled to zero, correct it, or run kubectl label node NODE %s",
		selector, strings.ReplaceAll(selector.String(), ",", " "))}
}

// peersDownMessage describes the wanted nodes that do not report.
func (s *replicaState) peersDownMessage(m *wire.ModelStatus) string {
	message := fmt.Sprintf("the peer does not report on %d of %s", m.Silent, words.Count(int(m.Wanted), "node", "nodes"))
	if len(s.peers.notReady) > 0 {
		message += ", and its Pod is not ready on " + words.FirstOf(s.peers.notReady, ", ")
	}
	return message + ": run " + describeCommand("peer")
}

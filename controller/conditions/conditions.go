// Package conditions holds what the statuses of ModelDistributions and ModelReplicas have in common: the reasons of
// their conditions, the wording of messages, and the Events that report changes.
//
// The hub and the members use it, so that a reason means the same in both kinds of object.
package conditions

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// Reasons of conditions.
const (
	// ReasonDone is the reason of most conditions that are true.
	ReasonDone = "Done"
	// ReasonNoneWanted: the spec asks for nothing that this condition is about.
	ReasonNoneWanted = "NoneWanted"
	// ReasonNoClusters: the spec chooses no cluster, or none that the hub knows.
	ReasonNoClusters = "NoClusters"

	// ReasonWaiting: something else has to happen first.
	ReasonWaiting = "Waiting"
	// ReasonInProgress: it is being done.
	ReasonInProgress = "InProgress"
	// ReasonQueued: the work waits until that for other models has ended.
	ReasonQueued = "Queued"
	// ReasonSourcePauses: the source limits its rate or fails, and Shoal waits before it asks again.
	ReasonSourcePauses = "SourcePauses"
	// ReasonIncomplete: an earlier condition is not true yet, or a cluster is not ready yet.
	ReasonIncomplete = "Incomplete"
	// ReasonPaused: spec.paused is true.
	ReasonPaused = "Paused"
	// ReasonIdle: the model was freed, because no Pod uses it.
	ReasonIdle = "Idle"
	// ReasonClusterUnreachable: a cluster that the condition depends on does not answer.
	ReasonClusterUnreachable = "ClusterUnreachable"
	// ReasonTrackerUnreachable: the region's tracker does not answer.
	ReasonTrackerUnreachable = "TrackerUnreachable"
	// ReasonDeleting: the object is being deleted.
	ReasonDeleting = "Deleting"
	// ReasonInUse: the ModelReplica is deleted, and stays only because Pods use its volumes.
	ReasonInUse = "InUse"
	// ReasonNotRequired: the hub does not sign the model, and its policy asks for no signature.
	ReasonNotRequired = "NotRequired"
	// ReasonRefreshing: the model moves to other files of its source.
	ReasonRefreshing = "Refreshing"
	// ReasonNoNodes: there is no node to preload the model, as in a pool that has scaled to zero.
	ReasonNoNodes = "NoNodes"
	// ReasonTooFewNodes: there are fewer such nodes than preloadConfig.nodeCount.
	ReasonTooFewNodes = "TooFewNodes"

	// ReasonRefused: another ModelDistribution pushes other files to the same image.
	ReasonRefused = "Refused"
	// ReasonNeedsRefresh: the source has lost the files of a model that Pods have named, and no registry has them.
	ReasonNeedsRefresh = "NeedsRefresh"
	// ReasonNoMirror: no mirror reports to the region's tracker.
	ReasonNoMirror = "NoMirror"
	// ReasonMirrorFull: a mirror has no space on its disk.
	ReasonMirrorFull = "MirrorFull"
	// ReasonBuiltInRegistry: the built-in registry is turned off, does not answer, or has a problem with its volume.
	ReasonBuiltInRegistry = "BuiltInRegistry"
	// ReasonPodsStuck: Pods wait for the model without progress.
	ReasonPodsStuck = "PodsStuck"
	// ReasonImagesFailed: nodes do not get preloadConfig.images.
	ReasonImagesFailed = "ImagesFailed"
	// ReasonNotSigned: an enforced signature rule refuses the model.
	ReasonNotSigned = "NotSigned"
	// ReasonNotCopied: the model is signed, but a registry does not get the signature.
	ReasonNotCopied = "NotCopied"
	// ReasonNotEnforced: a signature is missing, and Pods start without it.
	ReasonNotEnforced = "NotEnforced"
	// ReasonUninstalled: Shoal was uninstalled, so no controller writes the status.
	ReasonUninstalled = "Uninstalled"
	// ReasonFailed: the message says what failed.
	ReasonFailed = "Failed"
)

// NeedsAction reports whether a person has to correct something, given the reason of a condition that is not true. It is
// false for states that end by themselves, such as ReasonWaiting.
func NeedsAction(reason string) bool {
	switch reason {
	case ReasonTrackerUnreachable, ReasonWaiting, ReasonInProgress, ReasonPaused, ReasonIncomplete, ReasonNoClusters, ReasonClusterUnreachable,
		ReasonDeleting, ReasonInUse, ReasonNotRequired, ReasonIdle, ReasonRefreshing, ReasonQueued, ReasonSourcePauses:
		return false
	}
	return !LacksNodes(reason)
}

// LacksNodes reports whether a preload waits for more nodes. Autoscalers cause that every night, so it needs no action.
// But a wrong selector looks the same, so users have to see its message.
func LacksNodes(reason string) bool { return reason == ReasonNoNodes || reason == ReasonTooFewNodes }

// RecordEvents records an Event on o for each condition that has become true, and for each that newly needs action or
// lacks nodes. It leaves out Ready if it only repeats the message of another condition.
func RecordEvents(to events.EventRecorder, o client.Object, before, now []metav1.Condition) {
	now = slices.DeleteFunc(slices.Clone(now), IsForTools)
	for _, c := range now {
		old := apimeta.FindStatusCondition(before, c.Type)
		repeats := func(other metav1.Condition) bool { return other.Type != c.Type && other.Message == c.Message }
		isNewProblem := c.Status != metav1.ConditionTrue && (old == nil || old.Reason != c.Reason)
		switch {
		case c.Type == v1alpha1.ConditionReady && slices.ContainsFunc(now, repeats):
		case c.Status == metav1.ConditionTrue && (old == nil || old.Status != c.Status):
			to.Eventf(o, nil, corev1.EventTypeNormal, c.Type, "Reconcile", "%s", Shorten(c.Message))
		case isNewProblem && LacksNodes(c.Reason):
			to.Eventf(o, nil, corev1.EventTypeNormal, c.Type+c.Reason, "Reconcile", "%s", Shorten(c.Message))
		case isNewProblem && NeedsAction(c.Reason):
			to.Eventf(o, nil, corev1.EventTypeWarning, c.Type+c.Reason, "Reconcile", "%s", Shorten(c.Message))
		}
	}
}

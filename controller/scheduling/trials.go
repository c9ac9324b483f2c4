package scheduling

import (
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/kube"
)

// Shoal knows only some of a scheduler's rules. If it chooses a node that breaks another one, a Pod that requires its
// models would wait there for ever. So each choice is a trial: if the node has the models and the scheduler still leaves
// the Pod unschedulable, another node fetches them. The first node keeps its label, in case the scheduler's reason goes.

const (
	// firstPatience is how long the scheduler has for the first node. Its longest back-off is 10 s (podMaxBackoffSeconds
	// in kubernetes/kubernetes, pkg/scheduler/apis/config/v1/defaults.go).
	firstPatience = 20 * time.Second
	// maxPatience ends the doubling for each further node. The cause may have nothing to do with nodes, such as a queue's
	// quota. Then 14 nodes get the model on the first day, and not all of them.
	maxPatience = 6 * time.Hour
)

const reasonNodeRefused = "NodeRefused"

// trial is the search for the node of one Pod. After a restart of the controller, it begins again.
type trial struct {
	node     string             // the last choice
	since    time.Time          // since when the scheduler could have used such a choice, or zero
	patience time.Duration      // for this choice
	refused  map[string]refusal // by node
}

type refusal struct {
	at   time.Time
	kind nodeKind
}

// nodeKind is what the nodes of one pool have in common. A rule that excludes one of them often excludes all.
type nodeKind struct {
	zone, instanceType string
	milliCPUs          int64
}

func kindOf(n *corev1.Node) nodeKind {
	return nodeKind{n.Labels[corev1.LabelTopologyZone], n.Labels[corev1.LabelInstanceTypeStable], n.Status.Allocatable.Cpu().MilliValue()}
}

// continueTrials returns the trials of the waiting Pods.
func continueTrials(before map[types.UID]*trial, waiting []*corev1.Pod, now time.Time) map[types.UID]*trial {
	all := map[types.UID]*trial{}
	for _, pod := range waiting {
		t := before[pod.UID]
		if t == nil {
			t = &trial{patience: firstPatience, refused: map[string]refusal{}}
		}
		// A refused node may have deleted the model, and may suit the Pod by now.
		maps.DeleteFunc(t.refused, func(_ string, r refusal) bool { return now.Sub(r.at) > 4*maxPatience })
		all[pod.UID] = t
	}
	return all
}

// score turns the rank of a node into a score for bestNode. Within a rank, the last choice comes first, so that Pods do not
// swap their nodes. Then come kinds of nodes that were not refused. lacks says whether the node lacks any of the models.
func (t *trial) score(n *corev1.Node, rank int, lacks bool) int {
	const perRank = 3
	_, isRefused := t.refused[n.Name]
	switch {
	case rank == 0 || isRefused:
		return 0
	case n.Name == t.node:
		return perRank*rank + 2
	case len(t.refused) > 0 && !lacks: // the scheduler sees all such nodes, and trying each would only interrupt a download
		return 0
	}
	for _, r := range t.refused {
		if r.kind == kindOf(n) {
			return perRank * rank
		}
	}
	return perRank*rank + 1
}

// observe notes the choice of one pass, which may be nil. couldStart says whether Shoal sees nothing that keeps the Pod
// from that node. It reports whether the scheduler's time for the node is over.
func (t *trial) observe(n *corev1.Node, couldStart bool, now time.Time) (refused bool) {
	t.node = ""
	if n != nil {
		t.node = n.Name
	}
	switch {
	case !couldStart:
		t.since = time.Time{}
	case t.since.IsZero():
		t.since = now
	case now.Sub(t.since) >= t.patience:
		t.refused[n.Name] = refusal{now, kindOf(n)}
		t.node, t.since, t.patience = "", time.Time{}, min(2*t.patience, maxPatience)
		return true
	}
	return false
}

// isRefusedBy reports whether the scheduler finds no node for a Pod, although one has the label that it requires.
func isRefusedBy(pod *corev1.Pod, n *corev1.Node) bool {
	preempts := pod.Status.NominatedNodeName != ""
	return !isEarly(pod) && n.Labels[requiredLabel(pod)] != "" && kube.IsUnschedulable(pod) && !preempts
}

// tellOfRefusals explains a further download to the Pods that cause it.
func (c *Controller) tellOfRefusals() {
	for _, place := range c.requests.placed {
		if place.refused != nil {
			conditions.RecordPodEvent(c.events, place.pod, conditions.PodEvent{
				Type: corev1.EventTypeWarning, Reason: reasonNodeRefused, Action: "ChooseNode",
				Message: fmt.Sprintf("The scheduler does not start this Pod on the node %s, which has its models. Shoal brings them "+
					"to another node, if one has room. The scheduler says: %s",
					place.refused.Name, kube.PodCondition(place.pod, corev1.PodScheduled).Message),
			})
		}
	}
}

package hub

import (
	"cmp"
	"fmt"
	"time"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/text/words"
)

// problemsOfClusters returns the messages of the chosen clusters in which a condition of the ModelReplica is false
// for a reason that counts, and the reason of the first one.
func (w conditionWriter) problemsOfClusters(kind string, counts func(reason string) bool) (reason string, messages []string) {
	for _, c := range w.o.clusters {
		found := c.condition(kind)
		if c.chosen && !c.hasPredecessor() && found.Status == metav1.ConditionFalse && counts(found.Reason) {
			reason, messages = cmp.Or(reason, found.Reason), append(messages, "cluster "+c.name+": "+found.Message)
		}
	}
	return reason, messages
}

// setHealthy sets whether any cluster has a problem.
func (w conditionWriter) setHealthy() {
	kind := v1alpha1.ConditionHealthy
	reason, problems := w.problemsOfClusters(shoalv1alpha1.ConditionHealthy, conditions.NeedsAction)
	var unreachable, pending []string
	connecting := false
	for _, c := range w.o.clusters {
		switch {
		case !c.chosen:
		case clusters.ReasonOf(c.unreachable) == clusters.Connecting:
			connecting, pending = true, append(pending, c.name)
		case c.unreachable != nil:
			unreachable = append(unreachable, conditions.OneLine(c.unreachable))
		case c.secretErr != nil:
			reason = cmp.Or(reason, "SecretNotDeleted")
			problems = append(problems, "a pull Secret is not needed any more, and Shoal keeps trying to delete it: "+conditions.OneLine(c.secretErr))
		case c.hasPredecessor() || c.condition(shoalv1alpha1.ConditionReady).Status == "" || c.condition(kind).Status == metav1.ConditionUnknown:
			pending = append(pending, c.name)
		}
	}
	if w.o.fleetErr != nil {
		unreachable = []string{conditions.OneLine(w.o.fleetErr)}
	}
	before := apimeta.FindStatusCondition(w.status.Conditions, kind)
	switch {
	case w.o.builtIn.problem() != "":
		w.set(kind, false, conditions.ReasonBuiltInRegistry, words.FirstOf(append([]string{w.o.builtIn.problem()}, problems...), "; "))
	case connecting && before != nil && before.Reason != conditions.ReasonUninstalled: // the hub has just started
	case len(problems) > 0:
		w.set(kind, false, reason, words.FirstOf(problems, "; "))
	case len(unreachable) > 0:
		w.setState(kind, metav1.ConditionUnknown, conditions.ReasonClusterUnreachable, words.FirstOf(unreachable, "; "))
	case len(pending) > 0:
		w.setState(kind, metav1.ConditionUnknown, conditions.ReasonWaiting, "these clusters have not reported yet: "+words.FirstOf(pending, ", "))
	default:
		w.set(kind, true, conditions.ReasonDone, "no cluster reports a problem")
	}
}

// setDeleting sets the condition Ready of a deleted object, which says what the deletion waits for.
func (w conditionWriter) setDeleting() {
	var waitsFor []string
	for _, c := range w.status.Clusters {
		waitsFor = append(waitsFor, "cluster "+c.Name+": "+c.Message)
	}
	if err := w.o.imageDeletion.Err; err != nil {
		waitsFor = []string{"its tags could not be deleted: " + err.Error()}
	}
	message := "it is being deleted"
	if len(waitsFor) > 0 {
		until := w.o.deleting.Add(giveUpAfter).UTC().Format(time.TimeOnly)
		message = fmt.Sprintf("it is being deleted, and Shoal tries again until %s UTC: %s", until, words.FirstOf(waitsFor, "; "))
	}
	w.set(v1alpha1.ConditionReady, false, conditions.ReasonDeleting, message)
}

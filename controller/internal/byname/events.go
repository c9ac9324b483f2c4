package byname

import (
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Reasons of the Events of Pods. All but the first two are warnings.
const (
	reasonPreparing = "ModelPreparing"
	reasonLeftOut   = "ModelFilesLeftOut"
	reasonRefused   = "ModelRefused"
	reasonMissed    = "ModelNotMounted"
	reasonNameTaken = "ModelNameTaken"
	reasonLimit     = "ModelOverLimit"
	reasonFailed    = "ModelFailed"
	reasonWarning   = "ModelWarning"
)

const missedAdvice = " is not mounted: Shoal did not see the annotation when the Pod was created. Create the Pod again. " +
	"If that does not help, let the control plane reach port 10250 of Shoal's controller"

// note is an Event that a Pod should have.
type note struct {
	pod             *corev1.Pod
	reason, message string
	needs           problem.Needs // for the remedies in message
}

// noteOf returns the note that tells a Pod of an error.
func noteOf(pod *corev1.Pod, reason string, err error) note {
	return note{pod, reason, err.Error(), problem.NeedsOf(err)}
}

// failure returns the first condition of md's current spec that needs a person, or nil.
func failure(md *v1alpha1.ModelDistribution) *metav1.Condition {
	for _, kind := range []string{
		v1alpha1.ConditionSourceResolved, v1alpha1.ConditionPackaged, v1alpha1.ConditionSynced,
		v1alpha1.ConditionDistributed, v1alpha1.ConditionReady, v1alpha1.ConditionHealthy,
	} {
		c := apimeta.FindStatusCondition(md.Status.Conditions, kind)
		if c != nil && c.ObservedGeneration == md.Generation && c.Status == metav1.ConditionFalse && conditions.NeedsAction(c.Reason) {
			return c
		}
	}
	return nil
}

// describe returns what the Pods of r wait for. Once md is Ready, the member tells them. enlarge is the command
// that enlarges the built-in registry, if that may be too small.
func (r *request) describe(md *v1alpha1.ModelDistribution, enlarge string) note {
	if apimeta.IsStatusConditionTrue(md.Status.Conditions, v1alpha1.ConditionReady) {
		return note{}
	}
	explain := ". " + problem.SeeModel(md.Namespace, md.Name)
	failed := failure(md)
	if failed == nil {
		progress := ""
		if delay := delayOf(md); delay != "" {
			progress = ": " + conditions.Truncate(delay, conditions.MaxMessageBytes*2/3)
		} else if d := md.Status.Draft; d != nil && d.Digest != "" {
			progress = ": if a node has room for the Pod, it fetches the model before the packing ends"
		} else if p := md.Status.Packing; p != nil && p.TotalBytes > 0 {
			progress = fmt.Sprintf(": %d%% packed", min(4, 5*(p.DoneBytes+p.ReusedBytes)/p.TotalBytes)*20)
		}
		return note{reason: reasonPreparing, message: r.Address() + " is on its way to this cluster" + progress + explain}
	}
	reason, needs := conditions.ProblemOf(md)
	needs |= conditions.Needs(failed.Reason)
	advice := ""
	switch {
	case enlarge != "" && reason == builtin.ReasonFull:
		advice, needs = ". To make room, run `"+enlarge+"`", needs|problem.Helm
	case failed.Type != v1alpha1.ConditionSourceResolved, failed.Reason == conditions.ReasonNeedsRefresh:
	case r.Secret != "":
		advice = fmt.Sprintf(". The Pod %s names the Secret %s", r.secretOf, r.Secret)
	}
	// The Event has to keep its end, and shoal explain shows the whole cause.
	advice += explain
	room := max(conditions.MaxMessageBytes-len(advice)-len(needs.Note()), shortestCause)
	message := conditions.Truncate(failed.Message, room) + advice
	return note{reason: reasonFailed, message: message, needs: needs}
}

// delayOf returns the queue or the limit of the source that holds md up, or "".
func delayOf(md *v1alpha1.ModelDistribution) string {
	c := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionPackaged)
	if c != nil && (c.Reason == conditions.ReasonQueued || c.Reason == conditions.ReasonSourcePauses) {
		return c.Message
	}
	return ""
}

// shortestCause is how many bytes of a failure an Event has at least.
const shortestCause = 200

// describeWriteError returns what a Pod hears if its ModelDistribution cannot be written.
func describeWriteError(pod *corev1.Pod, name string, err error) note {
	n := note{pod: pod, reason: reasonFailed}
	n.message = fmt.Sprintf("Shoal cannot write the ModelDistribution %s: %v", name, err)
	if problem.IsDenied(pod.Namespace, err) {
		remedy := problem.Restore("RoleBinding", "shoal-by-name")
		n.message = fmt.Sprintf("Shoal may not write the ModelDistribution %s. %s", name, remedy)
		n.needs = problem.Helm
	}
	return n
}

const (
	// repeatAfter is when a Pod hears the same again. Events last for an hour.
	repeatAfter = 30 * time.Minute
	// maxEvents is how many Events are recorded in a second. The recorder drops what exceeds its queue.
	maxEvents = 50
)

// podEvents records the Events of Pods, each once.
type podEvents struct {
	recorder events.EventRecorder
	told     map[toldNote]time.Time
	// sent counts the Events of the second that began at since.
	since time.Time
	sent  int
}

type toldNote struct {
	pod    types.UID
	action string
}

// record records the notes that are new. It reports whether some are left for a later call.
func (e *podEvents) record(notes []note, now time.Time) (unfinished bool) {
	if now.Sub(e.since) >= time.Second {
		e.since, e.sent = now, 0
		maps.DeleteFunc(e.told, func(_ toldNote, at time.Time) bool { return now.Sub(at) >= repeatAfter })
	}
	for _, n := range notes {
		// The ID of a request follows in brackets, and changes with each try. The recorder takes Events with the same
		// action for repetitions, and drops their message.
		gist := n.message
		if n.reason == reasonFailed || n.reason == reasonPreparing {
			gist, _, _ = strings.Cut(gist, " (")
		}
		key := toldNote{n.pod.UID, "Use-" + digest.FromString(gist).Encoded()[:8]}
		if _, ok := e.told[key]; ok {
			continue
		}
		if e.sent == maxEvents {
			return true
		}
		kind := corev1.EventTypeWarning
		if n.reason == reasonPreparing || n.reason == reasonLeftOut {
			kind = corev1.EventTypeNormal
		}
		conditions.RecordPodEvent(e.recorder, n.pod, conditions.PodEvent{
			Type: kind, Reason: n.reason, Action: key.action, Message: n.message, Needs: n.needs,
		})
		e.told[key], e.sent = now, e.sent+1
	}
	return false
}

package byname

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/flowcontrol"
	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// Before Kubernetes 1.30, a webhook cannot fail closed for annotated Pods alone. So Policy.Enforce evicts the Pods that
// have missed their admission, and their owners create them again.

const (
	// evictionRate limits the evictions in a second, after the first evictionBurst.
	evictionRate, evictionBurst = 5, 100
	// An owner's new Pods may miss their admission too. The pause between two rounds for one owner therefore doubles.
	firstRoundPause, longestRoundPause = 5 * time.Second, 10 * time.Minute
	// shortRun is how long a container without a probe has to run before its Pod counts as having been Ready.
	shortRun = time.Minute
	// longestRestartDelay is that of the kubelet's CrashLoopBackOff.
	longestRestartDelay = 5 * time.Minute
)

type evictor struct {
	limit  flowcontrol.RateLimiter
	rounds *flowcontrol.Backoff // by the UID of the owner
}

func newEvictor() evictor {
	return evictor{flowcontrol.NewTokenBucketRateLimiter(evictionRate, evictionBurst), flowcontrol.NewBackOff(firstRoundPause, longestRoundPause)}
}

// evictMissed evicts the Pods that are due. It reports whether to look at them again.
func (c *Controller) evictMissed(ctx context.Context, pods []corev1.Pod) (again bool) {
	c.evictor.rounds.GC()
	now, inRound := time.Now(), map[string]bool{}
	for _, pod := range pods {
		if !c.cfg.mayEvict(&pod) {
			continue
		}
		again = true
		owner := string(metav1.GetControllerOf(&pod).UID)
		if c.evictor.rounds.IsInBackOffSinceUpdate(owner, now) || !c.evictor.limit.TryAccept() {
			continue
		}
		inRound[owner] = true
		eviction := &policyv1.Eviction{DeleteOptions: metav1.NewPreconditionDeleteOptions(string(pod.UID))}
		if err := c.client.SubResource("eviction").Create(ctx, &pod, eviction); err != nil {
			ctrl.LoggerFrom(ctx).Error(err, "cannot evict a Pod that has missed its admission", "pod", pod.Name)
			continue
		}
		conditions.RecordPodEvent(c.podEvents.recorder, &pod, conditions.PodEvent{
			Type: corev1.EventTypeWarning, Reason: "EvictedWithoutModel", Action: "Evict", Message: modeluse.MissedText,
		})
	}
	for owner := range inRound {
		c.evictor.rounds.Next(owner, now)
	}
	return again
}

// missedAdmission is false for a Pod whose annotation was only changed later.
func missedAdmission(pod *corev1.Pod) bool { return len(claimsOf(pod)) == 0 && modeluse.Missed(pod) }

func (c *Config) mayEvict(pod *corev1.Pod) bool {
	// A Job would count the Pod as failed. A Node owns static Pods, which never pass admission.
	owner := metav1.GetControllerOf(pod)
	return owner != nil && owner.Kind != "Job" && owner.Kind != "Node" && pod.DeletionTimestamp.IsZero() &&
		c.checkNamespace(pod.Namespace) == nil && missedAdmission(pod) && !wasReady(pod)
}

// wasReady reports whether a Pod is Ready or has been. Kubernetes keeps only the last change of that condition.
func wasReady(pod *corev1.Pod) bool {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady && pod.Status.StartTime != nil {
			changed := c.LastTransitionTime.After(pod.Status.StartTime.Time) // the kubelet first sets both together
			return c.Status == corev1.ConditionTrue || changed && !slices.ContainsFunc(pod.Spec.Containers,
				func(container corev1.Container) bool { return onlyCrashes(pod, container) })
		}
	}
	return false
}

// onlyCrashes reports whether a container without a probe has had only short runs. Each makes its Pod Ready for a
// moment. Only the last run is recorded, but a long one before it shows as too few restarts for the Pod's age.
func onlyCrashes(pod *corev1.Pod, c corev1.Container) bool {
	i := slices.IndexFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.Name == c.Name })
	if i < 0 || c.ReadinessProbe != nil || c.StartupProbe != nil {
		return false
	}
	status := pod.Status.ContainerStatuses[i]
	run := cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
	if run == nil || status.State.Running != nil {
		return false
	}
	longestAge := time.Duration(status.RestartCount+1) * (shortRun + longestRestartDelay)
	return run.FinishedAt.Sub(run.StartedAt.Time) < shortRun && run.FinishedAt.Sub(pod.Status.StartTime.Time) < longestAge
}

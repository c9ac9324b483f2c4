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
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/internal/kube/podmodels"
	"github.com/shoal-project/shoal/internal/retry"
)

// Before Kubernetes 1.30, a webhook cannot fail closed for annotated Pods alone. So Policy.Enforce evicts the Pods that
// have missed their admission, and their owners create them again.

const (
	// missedIndex finds the cached Pods for which missedAdmission is true.
	missedIndex = "missed"
	// evictionPause allows five evictions in a second.
	evictionPause = 200 * time.Millisecond
	// An owner's new Pods may miss their admission too. The pause between two rounds for one owner therefore doubles.
	firstRoundPause, longestRoundPause = 5 * time.Second, 10 * time.Minute
	// shortRun is how long a container without a probe has to run before its Pod counts as having been Ready.
	shortRun = time.Minute
	// longestRestartDelay is that of the kubelet's CrashLoopBackOff.
	longestRestartDelay = 5 * time.Minute
)

// missedAdmission is false for a Pod whose annotation was only changed later.
func missedAdmission(pod *corev1.Pod) bool { return len(claimsOf(pod)) == 0 && podmodels.Missed(pod) }

func indexMissed(o client.Object) []string {
	if pod, ok := o.(*corev1.Pod); ok && missedAdmission(pod) {
		return []string{"true"}
	}
	return nil
}

// evictMissed evicts Pods until ctx ends. The cache needs missedIndex.
func (c *Controller) evictMissed(ctx context.Context) error {
	rounds := flowcontrol.NewBackOff(firstRoundPause, longestRoundPause)
	for retry.Sleep(ctx, time.Second) == nil {
		var pods corev1.PodList
		if err := c.cache.List(ctx, &pods, client.MatchingFields{missedIndex: "true"}); err != nil {
			return err
		}
		now, due := time.Now(), map[string]bool{}
		for i := range pods.Items {
			pod := &pods.Items[i]
			if !c.cfg.mayEvict(pod) {
				continue
			}
			owner := string(metav1.GetControllerOf(pod).UID)
			if !rounds.IsInBackOffSinceUpdate(owner, now) {
				rounds.Next(owner, now)
				due[owner] = true
			}
			if due[owner] && retry.Sleep(ctx, evictionPause) == nil {
				c.evict(ctx, client.ObjectKeyFromObject(pod))
			}
		}
		rounds.GC()
	}
	return nil
}

// evict reads the Pod again, because it may have become Ready while others were evicted.
func (c *Controller) evict(ctx context.Context, key client.ObjectKey) {
	var pod corev1.Pod
	if c.cache.Get(ctx, key, &pod) != nil || !c.cfg.mayEvict(&pod) {
		return
	}
	eviction := &policyv1.Eviction{DeleteOptions: &metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}}}
	if err := c.client.SubResource("eviction").Create(ctx, &pod, eviction); err != nil {
		ctrl.LoggerFrom(ctx).Error(err, "cannot evict a Pod that has missed its admission", "pod", key)
		return
	}
	c.teller.events.Eventf(&pod, nil, corev1.EventTypeWarning, "EvictedWithoutModel", "Evict",
		"Shoal did not see the annotation when the Pod was created, so its owner has to create it again")
}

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

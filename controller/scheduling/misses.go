package scheduling

import (
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// In a large cluster, the scheduler may not look at the nodes that a Pod prefers. Only a nomination cures that, and it
// needs the right to change Pods. So this file only notices when the strong mode would have helped.

const (
	// scoredNodes is up to how many fitting nodes the scheduler scores all of them.
	scoredNodes = 100
	// judgeWithin is for how long after the scheduler's choice the room on nodes is about what the scheduler saw.
	judgeWithin = 15 * time.Second
	// rememberMisses is how long a miss counts.
	rememberMisses = time.Hour
	// minMisses is how many misses are reported. With a single one, another Pod may just have left the node.
	minMisses = 2
	// maxVerdicts limits the memory for the Pods of one hour.
	maxVerdicts = 10_000
)

func isSteered(p *corev1.Pod) bool {
	return slices.ContainsFunc(preferences(p), func(term corev1.PreferredSchedulingTerm) bool { return !isOwn(term) })
}

// misses has a verdict for each Pod that has lately landed outside of its preferred nodes.
type misses map[types.UID]verdict

type verdict struct {
	pod    string
	at     time.Time
	models []string // those that the Pod has missed; none if their nodes were full
}

// findMisses judges the Pods that have just got a node.
func (c *Controller) findMisses(ctx context.Context, volumes *modelVolumes, nodes []corev1.Node, now time.Time) error {
	maps.DeleteFunc(c.misses, func(_ types.UID, v verdict) bool { return now.Sub(v.at) > rememberMisses })
	if c.starting == nil || len(nodes) <= scoredNodes {
		return nil
	}
	var starting corev1.PodList
	if err := c.starting.List(ctx, &starting, client.UnsafeDisableDeepCopy); err != nil {
		return err
	}
	free := newRoom(c.client, "misses")
	for i := range starting.Items {
		pod := &starting.Items[i]
		if _, judged := c.misses[pod.UID]; judged || len(c.misses) >= maxVerdicts || !mayHaveMissed(pod, now) {
			continue
		}
		lacking := slices.DeleteFunc(volumes.modelsOf(pod), func(model string) bool {
			return c.holders[model].has[pod.Spec.NodeName]
		})
		if len(lacking) == 0 {
			continue
		}
		preferred, err := free.preferredBy(ctx, pod)
		if err != nil {
			return err
		}
		if !hasMissed(ctx, pod, preferred, free.used) {
			lacking = nil
		}
		c.misses[pod.UID] = verdict{pod.Namespace + "/" + pod.Name, now, lacking}
	}
	return nil
}

// mayHaveMissed reports whether a Pod was just scheduled, and has no rule that could explain the scheduler's choice.
func mayHaveMissed(pod *corev1.Pod, now time.Time) bool {
	s := &pod.Spec
	if !isSteered(pod) || s.SchedulerName != corev1.DefaultSchedulerName || slices.ContainsFunc(preferences(pod), hasEffect) ||
		s.Affinity.PodAffinity != nil || s.Affinity.PodAntiAffinity != nil || len(s.ResourceClaims) > 0 ||
		slices.ContainsFunc(s.TopologySpreadConstraints, isOwnSpreading) {
		return false
	}
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodScheduled && now.Sub(c.LastTransitionTime.Time) < judgeWithin
	})
}

// hasEffect reports whether a preference is the Pod's own, and is not empty.
func hasEffect(term corev1.PreferredSchedulingTerm) bool {
	return isOwn(term) && len(term.Preference.MatchExpressions)+len(term.Preference.MatchFields) > 0
}

// hasMissed reports whether a node has room that the Pod prefers to its own. nodes are those that it prefers.
func hasMissed(ctx context.Context, pod *corev1.Pod, nodes []corev1.Node, used usage) bool {
	score := preferenceOf(pod)
	own := slices.IndexFunc(nodes, func(n corev1.Node) bool { return n.Name == pod.Spec.NodeName })
	better := used.bestNode(ctx, needsOf(pod), nodes, score)
	return better != nil && (own < 0 || score(better) > score(&nodes[own]))
}

// advise adds the misses to the advice, by model.
func (m misses) advise(byModel map[string]Advice) {
	count, last := map[string]int{}, map[string]verdict{}
	for _, v := range m {
		for _, model := range v.models {
			count[model]++
			if before := last[model]; v.at.After(before.at) || v.at.Equal(before.at) && v.pod > before.pod {
				last[model] = v
			}
		}
	}
	for model, missed := range count {
		if advice := byModel[model]; missed >= minMisses {
			advice.Missed, advice.LastMissed = missed, last[model].pod
			byModel[model] = advice
		}
	}
}

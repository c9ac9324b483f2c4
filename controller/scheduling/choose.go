package scheduling

import (
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"

	"github.com/shoal-project/shoal/controller/internal/podview"
)

// chooser finds nodes for the waiting Pods of one pass. If a Pod fits nowhere, it tries what the scheduler would still
// do without Shoal.
type chooser struct {
	nodes   []corev1.Node
	running []corev1.Pod
	used    usage
	below   map[int32]usage              // what the Pods below a priority use
	listed  map[corev1.ResourceName]bool // by any node; nil until it is needed
}

func newChooser(nodes []corev1.Node, running []corev1.Pod) *chooser {
	return &chooser{nodes: nodes, running: running, used: usageOf(running), below: map[int32]usage{}}
}

// choice is the node for a Pod.
type choice struct {
	node *corev1.Node // nil if the Pod fits nowhere
	// hiddenRoom means that an autoscaler would not see room for a placeholder on the node: the Pod gets devices of DRA
	// there, or preempts other Pods.
	hiddenRoom bool
	// guessed means that the Pod also requests a resource that no node lists.
	guessed bool
}

// choose returns the best node for a Pod, and counts the Pod there.
func (c *chooser) choose(ctx context.Context, pod *corev1.Pod, wants needs, score func(*corev1.Node) int) (chosen choice) {
	finds := func() bool {
		chosen.node = c.used.bestNode(ctx, wants, c.nodes, score)
		return chosen.node != nil
	}
	found := finds()
	if !found {
		wants = wants.despiteSoftTaints()
		found = finds()
	}
	if !found {
		wants.requests, chosen.guessed = c.withoutUnlisted(wants)
		found = chosen.guessed && finds()
	}
	if !found {
		wants.preemptible, chosen.hiddenRoom = c.preemptibleBy(pod), true
		found = len(wants.preemptible) > 0 && finds()
	}
	if !found {
		return choice{}
	}
	c.used.add(chosen.node.Name, wants.requests)
	if wants.devices.Take(ctx, chosen.node) {
		chosen.hiddenRoom = true
	}
	return chosen
}

// withoutUnlisted returns a Pod's requests without the extended resources that no node has, and whether they differ.
//
// A scheduler can leave such resources to an extender (ignoredByScheduler in kubernetes/kubernetes,
// pkg/scheduler/apis/config/types.go), as for shares of a GPU. But the Pod's pool may also be empty. So some extended
// resource has to remain, or the model would go to a node without a GPU.
func (c *chooser) withoutUnlisted(wants needs) (amounts, bool) {
	if c.listed == nil {
		c.listed = map[corev1.ResourceName]bool{}
		for i := range c.nodes {
			for name := range c.nodes[i].Status.Allocatable {
				c.listed[name] = true
			}
		}
	}
	rest := maps.Clone(wants.requests)
	maps.DeleteFunc(rest, func(name corev1.ResourceName, _ int64) bool {
		return podview.IsExtended(name) && !c.listed[name] && !wants.devices.Provides(name, &corev1.Node{})
	})
	if len(rest) == len(wants.requests) || !slices.ContainsFunc(slices.Collect(maps.Keys(rest)), podview.IsExtended) {
		return wants.requests, false
	}
	return rest, true
}

// preemptibleBy returns the room that the scheduler can make for a Pod. It preempts only on nodes that have the label
// which the Pod requires, so the models have to be there first.
func (c *chooser) preemptibleBy(pod *corev1.Pod) usage {
	if policy := pod.Spec.PreemptionPolicy; policy != nil && *policy == corev1.PreemptNever {
		return nil
	}
	priority := schedulinghelpers.PodPriority(pod)
	if c.below[priority] == nil {
		c.below[priority] = usage{}
		for i := range c.running {
			if other := &c.running[i]; schedulinghelpers.PodPriority(other) < priority {
				c.below[priority].addRunning(other)
			}
		}
	}
	return c.below[priority]
}

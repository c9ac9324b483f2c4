package scheduling

import (
	"context"
	"slices"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/shoal-project/shoal/controller/internal/devices"
	"github.com/shoal-project/shoal/controller/internal/podview"
)

// amounts are quantities of resources, in thousandths of their unit.
type amounts map[corev1.ResourceName]int64

// requestsOf returns what a Pod takes of a node.
func requestsOf(pod *corev1.Pod) amounts {
	all := amounts{corev1.ResourcePods: 1000}
	for name, quantity := range podview.Requests(pod) {
		if !quantity.IsZero() {
			all[name] = quantity.MilliValue()
		}
	}
	return all
}

// usage is what Pods have requested on each node.
type usage map[string]amounts

// usageOf adds up the Pods that have a node.
func usageOf(pods []corev1.Pod) usage {
	u := usage{}
	for i := range pods {
		if pods[i].Spec.NodeName != "" {
			u.addRunning(&pods[i])
		}
	}
	return u
}

func (u usage) addRunning(pod *corev1.Pod) { u.add(pod.Spec.NodeName, requestsOf(pod)) }

func (u usage) add(node string, requests amounts) {
	if u[node] == nil {
		u[node] = amounts{}
	}
	for name, amount := range requests {
		u[node][name] += amount
	}
}

// freeShare returns the free share of the resource that is most in use, which is often the GPU. For example, a node with
// 60 % of its CPUs and 6 of 8 GPUs in use has 0.25. A node that accepts no Pods has 0.
func (u usage) freeShare(n *corev1.Node) float64 {
	if n.Spec.Unschedulable || !NodeIsUp(n) {
		return 0
	}
	least := 1.0
	for name, quantity := range n.Status.Allocatable {
		if all := quantity.AsApproximateFloat64(); all > 0 {
			least = min(least, 1-float64(u[n.Name][name])/1000/all)
		}
	}
	return max(least, 0)
}

// needs is what a Pod asks of a node. It leaves out what depends on other Pods and volumes: the scheduler has the
// last word.
type needs struct {
	requests    amounts
	affinity    nodeaffinity.RequiredNodeAffinity
	tolerations []corev1.Toleration
	devices     *devices.Request // may be nil
	preemptible usage            // counts as free; may be nil
}

func needsOf(pod *corev1.Pod) needs {
	return needs{requests: requestsOf(pod), affinity: nodeaffinity.GetRequiredNodeAffinity(pod), tolerations: pod.Spec.Tolerations}
}

// fits reports whether a node has room for a Pod, and whether its labels and taints allow it. That includes taints with
// the effect PreferNoSchedule, but not the search for devices of DRA.
func (u usage) fits(pod needs, n *corev1.Node) bool {
	if n.Spec.Unschedulable || !NodeIsUp(n) {
		return false
	}
	for name, amount := range pod.requests {
		all, taken := n.Status.Allocatable[name], u[n.Name][name]-pod.preemptible[n.Name][name]
		if taken+amount > all.MilliValue() && !pod.devices.Provides(name, n) {
			return false
		}
	}
	for i := range n.Spec.Taints {
		tolerates := func(t corev1.Toleration) bool { return t.ToleratesTaint(logr.Discard(), &n.Spec.Taints[i], true) }
		if !slices.ContainsFunc(pod.tolerations, tolerates) {
			return false
		}
	}
	matches, err := pod.affinity.Match(n)
	return matches && err == nil
}

// bestNode returns the node with the highest score on which a Pod fits, or nil. Among equal ones, it takes the one with
// the most free resources. It leaves out nodes with a score below 1.
func (u usage) bestNode(ctx context.Context, pod needs, nodes []corev1.Node, score func(*corev1.Node) int) (best *corev1.Node) {
	bestScore, bestFree := 1, -1.0
	for i := range nodes {
		n := &nodes[i]
		points := score(n)
		if points < bestScore || !u.fits(pod, n) {
			continue
		}
		free := u.freeShare(n)
		isBetter := points > bestScore || free > bestFree || free == bestFree && n.Name < best.Name
		if isBetter && pod.devices.Fits(ctx, n) { // last, because it takes the longest
			best, bestScore, bestFree = n, points, free
		}
	}
	return best
}

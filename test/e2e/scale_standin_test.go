package e2e

import (
	"cmp"
	"context"
	"slices"
	"testing"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	corehelpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// standInAutoscaler is a stand-in for Cluster Autoscaler with one node group. It is not that program and has none of its
// code. It follows StaticAutoscaler.RunOnce in kubernetes/autoscaler with the default flags; the comments name the
// functions. Of the scheduler's rules it knows node selectors, required node affinity, anti-affinity on hosts, taints and
// GPUs. It counts rounds where the original counts minutes.
type standInAutoscaler struct {
	client kubernetes.Interface

	template      *corev1.Node   // what it expects of a new node
	upcoming      []int          // for each node that has not registered yet, the round in which it does
	unneeded      map[string]int // for how many rounds a node has been unneeded
	rounds, asked int
}

const (
	bootRounds, unneededRounds = 3, 3
	// expendableBelow is the default of --expendable-pods-priority-cutoff.
	expendableBelow = -10

	scaleUpDelay = "cluster-autoscaler.kubernetes.io/pod-scale-up-delay"
	safeToEvict  = "cluster-autoscaler.kubernetes.io/safe-to-evict"
)

func newStandInAutoscaler(client kubernetes.Interface) *standInAutoscaler {
	return &standInAutoscaler{client: client, template: freshPoolNode()}
}

// freshPoolNode returns a node as the cloud creates it.
func freshPoolNode() *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{poolLabel: "gpu", capacityType: "spot", corev1.LabelOSStable: "linux"}},
		Spec:       corev1.NodeSpec{Taints: []corev1.Taint{poolTaint}},
	}
}

// advance runs one round.
func (a *standInAutoscaler) advance(ctx context.Context) (rounds, asked int, err error) {
	api := a.client.CoreV1()
	nodes, err := api.Nodes().List(ctx, metav1.ListOptions{LabelSelector: poolLabel})
	if err != nil {
		return 0, 0, err
	}
	pods, err := api.Pods("").List(ctx, metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed"})
	if err != nil {
		return 0, 0, err
	}
	for _, name := range a.decide(nodes.Items, pods.Items, time.Now()) {
		if err := api.Nodes().Delete(ctx, name, metav1.DeleteOptions{}); err != nil {
			return 0, 0, err
		}
	}
	for len(a.upcoming) > 0 && a.upcoming[0] <= a.rounds {
		node := freshPoolNode()
		node.GenerateName = "gpu-"
		if _, err := api.Nodes().Create(ctx, node, metav1.CreateOptions{}); err != nil {
			return 0, 0, err
		}
		a.upcoming = a.upcoming[1:]
	}
	return a.rounds, a.asked, nil
}

// decide asks for the nodes that pending Pods need, and returns the nodes to remove.
func (a *standInAutoscaler) decide(nodes []corev1.Node, pods []corev1.Pod, now time.Time) (remove []string) {
	a.rounds++
	// MixedTemplateNodeInfoProvider: the template is any ready node of the group, and outlives the last one. Here it is
	// the oldest, which is the most likely to have Shoal's label.
	slices.SortStableFunc(nodes, func(a, b corev1.Node) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	if i := slices.IndexFunc(nodes, hasStarted); i >= 0 {
		a.template = nodes[i].DeepCopy()
	}
	var registered, upcoming []*simulatedNode
	for _, node := range nodes {
		if hasStarted(node) {
			registered = append(registered, &simulatedNode{Node: &node})
		} else {
			upcoming = append(upcoming, a.expectedNode())
		}
	}
	for range a.upcoming { // addUpcomingNodesToClusterSnapshot
		upcoming = append(upcoming, a.expectedNode())
	}

	var added []*simulatedNode // BinpackingNodeEstimator
	for _, pod := range leftOver(pods, slices.Concat(registered, upcoming)) {
		if tooYoung(pod, now) || pack(pod, added) {
			continue
		}
		if fresh := a.expectedNode(); pack(pod, []*simulatedNode{fresh}) {
			added = append(added, fresh)
			a.upcoming = append(a.upcoming, a.rounds+bootRounds)
			a.asked++
		}
	}

	unneeded := map[string]int{}
	for _, node := range registered {
		if !slices.ContainsFunc(node.pods, keepsNode) {
			if unneeded[node.Name] = a.unneeded[node.Name] + 1; unneeded[node.Name] >= unneededRounds {
				remove = append(remove, node.Name)
			}
		}
	}
	a.unneeded = unneeded
	return remove
}

// hasStarted reports whether a node is ready and shows its GPU (FilterOutNodesWithUnreadyResources). Until then, it
// counts as upcoming.
func hasStarted(node corev1.Node) bool {
	_, hasGPU := node.Status.Allocatable[gpu]
	return hasGPU && !slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeNotReady })
}

// expectedNode follows createSanitizedNode: it keeps all labels of the template but the host name, so also Shoal's.
func (a *standInAutoscaler) expectedNode() *simulatedNode {
	node := a.template.DeepCopy()
	node.Name, node.Labels[corev1.LabelHostname] = "template", "template"
	return &simulatedNode{Node: node}
}

// simulatedNode is a node with one GPU, and the Pods that the autoscaler counts there.
type simulatedNode struct {
	*corev1.Node

	pods []*corev1.Pod
}

// leftOver puts Pods on the nodes, and returns the unschedulable ones that fit none. As in filterOutExpendable, a
// nominated Pod counts on its node. As in filterOutSchedulableByPacking, the highest priority goes first.
func leftOver(pods []corev1.Pod, nodes []*simulatedNode) (left []*corev1.Pod) {
	var pending []*corev1.Pod
	for _, pod := range pods {
		if corehelpers.PodPriority(&pod) < expendableBelow {
			continue
		}
		name := cmp.Or(pod.Spec.NodeName, pod.Status.NominatedNodeName)
		if i := slices.IndexFunc(nodes, func(n *simulatedNode) bool { return n.Name == name }); i >= 0 {
			nodes[i].pods = append(nodes[i].pods, &pod)
		} else if name == "" && slices.ContainsFunc(pod.Status.Conditions, isUnschedulable) {
			pending = append(pending, &pod)
		}
	}
	slices.SortStableFunc(pending, func(a, b *corev1.Pod) int {
		return cmp.Compare(corehelpers.PodPriority(b), corehelpers.PodPriority(a))
	})
	for _, pod := range pending {
		if !pack(pod, nodes) {
			left = append(left, pod)
		}
	}
	return left
}

func isUnschedulable(c corev1.PodCondition) bool {
	return c.Type == corev1.PodScheduled && c.Reason == corev1.PodReasonUnschedulable
}

// pack puts a Pod on the first node where it fits, and reports whether there is one.
func pack(pod *corev1.Pod, nodes []*simulatedNode) bool {
	repels := func(t *corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }
	for _, node := range nodes {
		matches, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node.Node)
		_, repelled := corehelpers.FindMatchingUntoleratedTaint(logr.Discard(), node.Spec.Taints, pod.Spec.Tolerations, repels, false)
		taken := needsGPU(pod) && slices.ContainsFunc(node.pods, needsGPU) ||
			slices.ContainsFunc(node.pods, func(other *corev1.Pod) bool { return avoids(pod, other) })
		if err == nil && matches && !repelled && !taken {
			node.pods = append(node.pods, pod)
			return true
		}
	}
	return false
}

// avoids reports whether a required anti-affinity keeps a Pod off the host of another one in its namespace.
func avoids(pod, other *corev1.Pod) bool {
	a := pod.Spec.Affinity
	if a == nil || a.PodAntiAffinity == nil || pod.Namespace != other.Namespace {
		return false
	}
	return slices.ContainsFunc(a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution, func(term corev1.PodAffinityTerm) bool {
		selector, err := metav1.LabelSelectorAsSelector(term.LabelSelector)
		return err == nil && term.TopologyKey == corev1.LabelHostname && selector.Matches(labels.Set(other.Labels))
	})
}

func needsGPU(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool {
		return !c.Resources.Requests.Name(gpu, resource.DecimalSI).IsZero()
	})
}

// tooYoung follows filterOutYoungPods, which ignores a delay that it cannot parse.
func tooYoung(pod *corev1.Pod, now time.Time) bool {
	delay, err := time.ParseDuration(pod.Annotations[scaleUpDelay])
	return err == nil && now.Sub(pod.CreationTimestamp.Time) <= delay
}

// keepsNode reports whether a Pod prevents the removal of its node: it uses the GPU, or the rules of drainability forbid
// its eviction.
func keepsNode(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOf(pod)
	if owner != nil && owner.Kind == "DaemonSet" {
		return false
	}
	safe := pod.Annotations[safeToEvict]
	return needsGPU(pod) || safe == "false" || owner == nil && safe != "true"
}

// TestStandInAutoscaler shows that the stand-in has the traps of the original, so that TestScaleFromZero can fail. The
// pool has one full node with Shoal's label.
func TestStandInAutoscaler(t *testing.T) {
	const label = "model.default.models.shoal.dev/available"
	now := time.Unix(1e9, 0)
	pod := func(priority int32, needs, delay string) corev1.Pod {
		pod := poolPod("", false)
		pod.CreationTimestamp, pod.Annotations = metav1.NewTime(now), map[string]string{scaleUpDelay: delay}
		pod.Spec.Priority, pod.Spec.NodeSelector = &priority, map[string]string{needs: "gpu"}
		pod.Spec.Containers[0].Resources.Requests = pod.Spec.Containers[0].Resources.Limits
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Reason: corev1.PodReasonUnschedulable}}
		return *pod
	}
	node := freshPoolNode()
	node.Name, node.Labels[label], node.Status.Allocatable = "full", "gpu", corev1.ResourceList{gpu: resource.MustParse("1")}
	downloading := node.DeepCopy()
	downloading.Name = "downloading"
	delete(downloading.Labels, label)
	running, delayed := pod(0, label, ""), pod(0, label, "1h")
	running.Spec.NodeName = node.Name

	for _, c := range []struct {
		name    string
		pending []corev1.Pod
		others  []corev1.Node
		want    int
	}{
		{"a Pod gets one node", []corev1.Pod{pod(0, poolLabel, "")}, nil, 1},
		{"an expendable Pod gets none", []corev1.Pod{pod(-11, poolLabel, "")}, nil, 0},
		{"a label that no node has gets none", []corev1.Pod{pod(0, "unknown", "")}, nil, 0},
		{"a new node is expected to have Shoal's label", []corev1.Pod{pod(0, label, "")}, nil, 1},
		{"so a new node without it is followed by another", []corev1.Pod{pod(0, label, "")}, []corev1.Node{*downloading}, 1},
		{"a delayed Pod gets none", []corev1.Pod{delayed}, nil, 0},
		{"it takes the upcoming node from a placeholder of lower priority", []corev1.Pod{delayed, pod(-1, poolLabel, "")}, nil, 2},
		{"but not from one of higher priority", []corev1.Pod{delayed, pod(1, poolLabel, "")}, nil, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := newStandInAutoscaler(nil)
			for range bootRounds {
				a.decide(append([]corev1.Node{*node}, c.others...), append(slices.Clone(c.pending), running), now)
			}
			if a.asked != c.want {
				t.Errorf("it asks for %d nodes, want %d", a.asked, c.want)
			}
		})
	}
}

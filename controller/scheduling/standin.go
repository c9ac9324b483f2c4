package scheduling

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/resource"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/shoal-project/shoal/internal/kube"
)

// neededPods returns the keeper and the placeholder that a placement needs, if any, without the fields of the template.
func neededPods(place *placement, now time.Time) (pods []*corev1.Pod, prospect Prospect) {
	if place.keep {
		pods, prospect.Expected = append(pods, keeperOn(place.node.Name)), true
	}
	pod, needsNode := place.pod, place.node == nil || place.guessed
	switch {
	case place.free || !place.fetchable:
		return pods, prospect
	case !needsNode && (!place.lacks || place.hiddenRoom || len(pod.Spec.ResourceClaims) > 0):
		return pods, prospect
	case len(pod.Spec.ResourceClaims) > 0:
		prospect.Obstacle = "a placeholder cannot ask for its resourceClaims"
		return pods, prospect
	case !kube.IsUnschedulable(pod) || pod.Status.NominatedNodeName != "": // a scheduler has it in a queue, or makes room for it
		return pods, prospect
	}
	delay, _ := time.ParseDuration(pod.Annotations[ownDelayAnnotation]) // Cluster Autoscaler ignores a wrong value, too
	switch {
	case now.Sub(pod.CreationTimestamp.Time) < max(delay, schedulerGrace):
	case needsNode:
		pods = append(pods, placeholderFor(pod))
	default:
		pods = append(pods, placeholderOn(place.node, pod))
	}
	return pods, Prospect{Expected: true}
}

func keeperOn(node string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: keeperPrefix + shortHash([]byte(node)), Labels: map[string]string{keeperLabel: "true"}},
		Spec:       corev1.PodSpec{NodeName: node},
	}
}

// placeholderFor returns the placeholder of a Pod that fits on no node. It has all rules of the Pod.
func placeholderFor(original *corev1.Pod) *corev1.Pod {
	pod := withRequestsOf(original)
	pod.Spec.Affinity = original.Spec.Affinity.DeepCopy()
	nameNamespace(pod.Spec.Affinity, original.Namespace)
	keepApart(pod, original)
	// The free room on a node with a keeper is promised to other Pods.
	avoidPods(pod, corev1.PodAffinityTerm{
		TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{keeperLabel: "true"}},
	})
	return named(pod, original)
}

// placeholderOn returns the placeholder of a Pod that waits for the models of a node. With it, autoscalers count the
// Pod's room as taken. Otherwise, Karpenter would evict a running Pod to fill the idle GPU, and again on the next new node.
//
// It has only rules that the node meets. Karpenter would add a node for a preference, or for an earlier alternative.
func placeholderOn(node *corev1.Node, original *corev1.Pod) *corev1.Pod {
	pod := withRequestsOf(original)
	pod.Spec.Tolerations = needsOf(original).despiteSoftTaints().tolerations
	for _, term := range original.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		only := &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{term}}
		if matches, _ := nodeaffinity.NewLazyErrorNodeSelector(only).Match(node); matches {
			pod.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: only}}
			break
		}
	}
	return named(pod, original)
}

// withRequestsOf returns a Pod with the requests and limits, the node selector and the tolerations of another one.
func withRequestsOf(original *corev1.Pod) *corev1.Pod {
	requests := resource.PodRequests(original, resource.PodResourcesOptions{})
	// The API server wants a limit for each GPU, and policies may want others.
	limits := resource.PodLimits(original, resource.PodResourcesOptions{})
	return &corev1.Pod{Spec: corev1.PodSpec{
		Containers:   []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests, Limits: limits}}},
		NodeSelector: original.Spec.NodeSelector, Tolerations: original.Spec.Tolerations,
	}}
}

// resourcesOf returns the resources of a keeper or placeholder: its own, and for the others those of the template.
func resourcesOf(pod *corev1.Pod, template corev1.ResourceRequirements) corev1.ResourceRequirements {
	all := corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}}
	maps.Copy(all.Requests, template.Requests)
	maps.Copy(all.Limits, template.Limits)
	for _, c := range pod.Spec.Containers {
		maps.Copy(all.Requests, c.Resources.Requests)
		maps.Copy(all.Limits, c.Resources.Limits)
	}
	for name, limit := range all.Limits {
		request := all.Requests[name]
		all.Requests[name] = request // a missing request would default to the limit, and take room or ask for a larger node
		if request.Cmp(limit) > 0 {
			all.Limits[name] = request
		}
	}
	return all
}

// named gives a placeholder a name that changes with its rules, because those of an existing Pod cannot change.
func named(pod, original *corev1.Pod) *corev1.Pod {
	rules, _ := json.Marshal(pod.Spec.Affinity) // cannot fail
	pod.Name = placeholderPrefix + shortHash([]byte(original.UID), rules)
	pod.Annotations = map[string]string{forPodAnnotation: original.Namespace + "/" + original.Name}
	return pod
}

// keepApart gives a placeholder the rules by which the replicas of a workload avoid each other. Otherwise, an autoscaler
// would add one large node for three replicas that need one node each. The placeholder cannot have the labels of the
// original: they could make it a member of Shoal's own Services.
func keepApart(pod, original *corev1.Pod) {
	own := original.Spec.DeepCopy()
	rules, _ := json.Marshal(corev1.PodSpec{ // cannot fail
		Affinity: &corev1.Affinity{PodAntiAffinity: own.Affinity.PodAntiAffinity}, TopologySpreadConstraints: own.TopologySpreadConstraints,
	})
	pod.Labels = map[string]string{apartLabel: shortHash([]byte(original.Namespace), rules)}
	siblings := &metav1.LabelSelector{MatchLabels: pod.Labels}
	isAboutSiblings := func(term corev1.PodAffinityTerm) bool { return matcherOf(term, original.Namespace)(original) }
	for _, c := range own.TopologySpreadConstraints {
		if isAboutSiblings(corev1.PodAffinityTerm{LabelSelector: c.LabelSelector}) {
			if c.TopologyKey == corev1.LabelHostname && c.WhenUnsatisfiable == corev1.DoNotSchedule { // a constraint sees one namespace
				avoidPods(pod, corev1.PodAffinityTerm{TopologyKey: c.TopologyKey, LabelSelector: c.LabelSelector, Namespaces: []string{original.Namespace}})
			}
			c.LabelSelector, c.MatchLabelKeys = siblings, nil
			pod.Spec.TopologySpreadConstraints = append(pod.Spec.TopologySpreadConstraints, c)
		}
	}
	if own.Affinity.PodAntiAffinity == nil {
		return
	}
	for _, term := range own.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
		if isAboutSiblings(term) {
			avoidPods(pod, corev1.PodAffinityTerm{TopologyKey: term.TopologyKey, LabelSelector: siblings})
		}
	}
}

// avoidPods adds a term to the required anti-affinity of a Pod that has an affinity.
func avoidPods(pod *corev1.Pod, term corev1.PodAffinityTerm) {
	apart := cmp.Or(pod.Spec.Affinity.PodAntiAffinity, &corev1.PodAntiAffinity{})
	apart.RequiredDuringSchedulingIgnoredDuringExecution = append(apart.RequiredDuringSchedulingIgnoredDuringExecution, term)
	pod.Spec.Affinity.PodAntiAffinity = apart
}

// nameNamespace lets the Pod affinities of a Pod in namespace mean the same in another namespace.
func nameNamespace(a *corev1.Affinity, namespace string) {
	name := func(required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm) {
		var terms []*corev1.PodAffinityTerm
		for i := range required {
			terms = append(terms, &required[i])
		}
		for i := range preferred {
			terms = append(terms, &preferred[i].PodAffinityTerm)
		}
		for _, term := range terms {
			term.MatchLabelKeys, term.MismatchLabelKeys = nil, nil // the API server has added them to the selector
			if len(term.Namespaces) == 0 && term.NamespaceSelector == nil {
				term.Namespaces = []string{namespace}
			}
		}
	}
	if near := a.PodAffinity; near != nil {
		name(near.RequiredDuringSchedulingIgnoredDuringExecution, near.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	if apart := a.PodAntiAffinity; apart != nil {
		name(apart.RequiredDuringSchedulingIgnoredDuringExecution, apart.PreferredDuringSchedulingIgnoredDuringExecution)
	}
}

func shortHash(parts ...[]byte) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(slices.Concat(parts...)))
}

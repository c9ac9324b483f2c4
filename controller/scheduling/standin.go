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
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/resource"
)

// standIn returns the placeholder or keeper that a placement needs, if any, without the fields of the template.
func standIn(place *placement, now time.Time) (*corev1.Pod, Prospect) {
	pod := place.pod
	switch {
	case place.keep:
		return keeperOn(place.node), Prospect{Expected: true}
	case place.node != "" || !place.fetchable:
		return nil, Prospect{}
	case len(pod.Spec.ResourceClaims) > 0:
		return nil, Prospect{Obstacle: "a placeholder cannot ask for its resourceClaims"}
	case !isUnschedulable(pod) || pod.Status.NominatedNodeName != "": // a scheduler has it in a queue, or makes room for it
		return nil, Prospect{}
	}
	delay, _ := time.ParseDuration(pod.Annotations[ownDelayAnnotation]) // Cluster Autoscaler ignores a wrong value, too
	if now.Sub(pod.CreationTimestamp.Time) < max(delay, schedulerGrace) {
		return nil, Prospect{Expected: true}
	}
	return placeholderFor(pod), Prospect{Expected: true}
}

func keeperOn(node string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: keeperPrefix + shortHash([]byte(node)), Labels: map[string]string{keeperLabel: "true"}},
		Spec:       corev1.PodSpec{NodeName: node, Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}}},
	}
}

// placeholderFor returns a Pod with the requests and rules of another one. Its name changes with the rules.
func placeholderFor(original *corev1.Pod) *corev1.Pod {
	spec := original.Spec.DeepCopy()
	requests := resource.PodRequests(original, resource.PodResourcesOptions{})
	limits := maps.Clone(requests) // the API server wants a limit for each GPU
	maps.DeleteFunc(limits, func(name corev1.ResourceName, _ apiresource.Quantity) bool {
		return name == corev1.ResourceCPU || name == corev1.ResourceMemory || name == corev1.ResourceEphemeralStorage
	})
	pod := &corev1.Pod{Spec: corev1.PodSpec{
		Containers:   []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests, Limits: limits}}},
		NodeSelector: spec.NodeSelector, Affinity: spec.Affinity, Tolerations: spec.Tolerations,
	}}
	nameNamespace(spec.Affinity, original.Namespace)
	keepApart(pod, original)
	// The free room on a node with a keeper is promised to other Pods, which an autoscaler cannot know.
	avoidPods(pod, corev1.PodAffinityTerm{
		TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{keeperLabel: "true"}},
	})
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

package scheduling

import (
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// This file changes a new Pod as the policies in charts/shoal/templates/scheduling.yaml do. Change both together:
// TestScheduling in test/controlplane has one table of cases for both.

// scheduleOf returns the value of the Pod's label shoal.dev/schedule, or else of its annotation with that name.
func scheduleOf(pod *corev1.Pod) string {
	if value, ok := pod.Labels[scheduleLabel]; ok {
		return value
	}
	return pod.Annotations[scheduleLabel]
}

func nodeAffinityOf(pod *corev1.Pod) *corev1.NodeAffinity {
	if pod.Spec.Affinity == nil {
		pod.Spec.Affinity = &corev1.Affinity{}
	}
	if pod.Spec.Affinity.NodeAffinity == nil {
		pod.Spec.Affinity.NodeAffinity = &corev1.NodeAffinity{}
	}
	return pod.Spec.Affinity.NodeAffinity
}

// preferences returns the terms of the Pod's preferred node affinity.
func preferences(pod *corev1.Pod) []corev1.PreferredSchedulingTerm {
	if a := pod.Spec.Affinity; a != nil && a.NodeAffinity != nil {
		return a.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution
	}
	return nil
}

// isOwn reports whether a preference is the Pod's own, and not one of Shoal.
func isOwn(term corev1.PreferredSchedulingTerm) bool {
	return !slices.ContainsFunc(term.Preference.MatchExpressions, func(e corev1.NodeSelectorRequirement) bool {
		return e.Key == nodeLabel || strings.HasSuffix(e.Key, expectedSuffix)
	})
}

// mayPrefer reports whether Shoal may add preferences to a Pod.
//
// They would outweigh the Pod's soft rules about other Pods, and Karpenter would drop preferred Pod affinities first.
// Kueue tells the roles in a group of Pods apart by their affinities, unless the Pods have their role already.
func mayPrefer(pod *corev1.Pod) bool {
	isSoft := func(c corev1.TopologySpreadConstraint) bool {
		return c.WhenUnsatisfiable == corev1.ScheduleAnyway && isOwnSpreading(c)
	}
	// A label or an annotation names the group (kubernetes-sigs/kueue, pkg/controller/jobs/pod/pod_controller.go).
	const group = "kueue.x-k8s.io/pod-group-name"
	inGroup := metav1.HasLabel(pod.ObjectMeta, group) || metav1.HasAnnotation(pod.ObjectMeta, group)
	_, hasRole := pod.Annotations["kueue.x-k8s.io/role-hash"]
	if inGroup && !hasRole || slices.ContainsFunc(pod.Spec.TopologySpreadConstraints, isSoft) {
		return false
	}
	a := pod.Spec.Affinity
	return a == nil || (a.PodAffinity == nil || len(a.PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution) == 0) &&
		(a.PodAntiAffinity == nil || len(a.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution) == 0)
}

// shieldAlternatives gives a Pod with alternatives, such as "spot, else on-demand", an empty preference.
//
// Karpenter treats a Pod's heaviest preference as required. No new node meets Shoal's, and Karpenter drops all but the
// last alternative before it drops a preference. Every node meets the empty one, and the scheduler ignores it.
func shieldAlternatives(pod *corev1.Pod) {
	affinity := nodeAffinityOf(pod)
	if r := affinity.RequiredDuringSchedulingIgnoredDuringExecution; r != nil && len(r.NodeSelectorTerms) > 1 && !slices.ContainsFunc(preferences(pod), isOwn) {
		affinity.PreferredDuringSchedulingIgnoredDuringExecution = append(preferences(pod), corev1.PreferredSchedulingTerm{Weight: 100})
	}
}

// weightFor returns the weight for nodes that have one of the Pod's models in memory. The preferences for all models
// together have at most half the weight of the Pod's weakest own preference.
func weightFor(pod *corev1.Pod) int32 {
	var own []int32
	for _, term := range preferences(pod) {
		if isOwn(term) {
			own = append(own, term.Weight)
		}
	}
	if len(own) == 0 {
		return 100
	}
	var volumes int32
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim != nil || v.Image != nil {
			volumes++
		}
	}
	return slices.Min(own) / 2 / volumes
}

// prefer lets a Pod prefer the nodes that the annotations of one of its models list. It reports whether there are any.
func prefer(pod *corev1.Pod, annotations map[string]string) (added bool) {
	if annotations[inMemoryAnnotation]+annotations[onDiskAnnotation] == "" {
		return false
	}
	shieldAlternatives(pod)
	weight := weightFor(pod)
	for _, key := range []string{inMemoryAnnotation, onDiskAnnotation} {
		if list, ok := annotations[key]; ok && weight > 0 {
			hosts := corev1.NodeSelectorRequirement{Key: nodeLabel, Operator: corev1.NodeSelectorOpIn, Values: strings.Split(list, ",")}
			term := corev1.PreferredSchedulingTerm{Weight: weight, Preference: corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{hosts}}}
			nodeAffinityOf(pod).PreferredDuringSchedulingIgnoredDuringExecution = append(preferences(pod), term)
			added = true
		}
		weight /= 2
	}
	return added
}

// noSpreadLabel selects the Pods of the constraint that stopDefaultSpreading adds: none.
const noSpreadLabel = "shoal.dev/spread"

func isOwnSpreading(c corev1.TopologySpreadConstraint) bool {
	return c.LabelSelector == nil || c.LabelSelector.MatchLabels[noSpreadLabel] == ""
}

// stopDefaultSpreading gives a Pod without spread constraints one that has no effect. The scheduler then leaves out its
// default constraints, which outweigh the preference as soon as a node has a few Pods of the same Deployment.
func stopDefaultSpreading(pod *corev1.Pod) {
	if len(pod.Spec.TopologySpreadConstraints) == 0 {
		pod.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
			MaxSkew: 1, TopologyKey: corev1.LabelOSStable, WhenUnsatisfiable: corev1.ScheduleAnyway,
			LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{noSpreadLabel: "none"}},
		}}
	}
}

var nameParts = regexp.MustCompile(`[a-z0-9]+`)

// requiredLabelFor returns the label of the nodes that have all models of a Pod, or "" if it can have none.
//
// Any claim may be a model, or become one. The claims that a StatefulSet has made for the Pod count only if it has no
// others. Otherwise, each of its Pods would need its own label.
func requiredLabelFor(pod *corev1.Pod, namespace string) string {
	var shared, own []string
	ownSuffix := "-" + pod.Labels[appsv1.StatefulSetPodNameLabel]
	for _, v := range pod.Spec.Volumes {
		switch c := v.PersistentVolumeClaim; {
		case v.Image != nil:
			shared = append(shared, strings.Join(append([]string{"image"}, nameParts.FindAllString(strings.ToLower(v.Image.Reference), -1)...), "-"))
		case c != nil && c.ClaimName == v.Name+ownSuffix:
			own = append(own, c.ClaimName)
		case c != nil:
			shared = append(shared, c.ClaimName)
		}
	}
	if len(shared) == 0 {
		shared = own
	}
	if len(shared) == 0 {
		return ""
	}
	const longest = 253 // before the slash
	domain, name, _ := strings.Cut(strings.Join(shared, ".")+"."+namespace+labelSuffix, "/")
	if len(domain) > longest {
		domain = "x" + domain[len(domain)-longest+1:]
	}
	return domain + "/" + name
}

// Cluster Autoscaler models a new node on an existing one, with Shoal's labels. The real node lacks them, so it would add
// one node after the other for a Pod that requires its models. It adds none for a Pod that is younger than its delay.
const (
	delayAnnotation = "cluster-autoscaler.kubernetes.io/pod-scale-up-delay"
	endlessDelay    = "876000h"
	// ownDelayAnnotation keeps the delay that the Pod had. Its placeholder waits that long.
	ownDelayAnnotation = "shoal.dev/scale-up-delay"
)

// require lets a Pod run only on nodes with its models.
func require(pod *corev1.Pod, namespace string) {
	label := requiredLabelFor(pod, namespace)
	if label == "" {
		return
	}
	metav1.SetMetaDataLabel(&pod.ObjectMeta, scheduleLabel, "required")
	if own, ok := pod.Annotations[delayAnnotation]; ok && own != endlessDelay {
		pod.Annotations[ownDelayAnnotation] = own
	}
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, delayAnnotation, endlessDelay)
	hasModels := corev1.NodeSelectorRequirement{Key: label, Operator: corev1.NodeSelectorOpExists}
	affinity := nodeAffinityOf(pod)
	required := affinity.RequiredDuringSchedulingIgnoredDuringExecution
	if required == nil || len(required.NodeSelectorTerms) == 0 {
		affinity.RequiredDuringSchedulingIgnoredDuringExecution = &corev1.NodeSelector{
			NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{hasModels}}},
		}
		return
	}
	// A Pod without an owner may be applied again. That would restore its own terms, and the API server refuses the change.
	if len(pod.OwnerReferences) == 0 {
		pod.Spec.NodeSelector = labels.Merge(pod.Spec.NodeSelector, labels.Set{label: labelValue})
		return
	}
	// A node has to match one of the Pod's own terms, so each of them gets the expression. An empty term matches no node.
	for i := range required.NodeSelectorTerms {
		if term := &required.NodeSelectorTerms[i]; len(term.MatchExpressions)+len(term.MatchFields) > 0 {
			term.MatchExpressions = append(term.MatchExpressions, hasModels)
		}
	}
}

package scheduling

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// The claim of the annotation shoal.dev/use exists only when its model is packed. Until then, the scheduler leaves the
// Pod alone, and it holds no GPU. Meanwhile, it is treated like a Pod that requires its models (ADR 37):
//
//  1. The webhook marks the Pod, and lets it prefer nodes with a label that no node has yet.
//  2. When the packing has begun, request.go chooses a node or asks for one. That node fetches the finished layers.
//  3. The node gets the label, so that the scheduler chooses it when the claim is there.

const (
	// earlyLabel marks such a Pod.
	earlyLabel = "shoal.dev/early"
	// expectedSuffix is like labelSuffix, for the nodes on which such Pods are expected.
	expectedSuffix = ".models.shoal.dev/expected"
	// expectFor is how long a Pod is expected after the packing. If it has no node by then, the scheduler knows a reason.
	expectFor = time.Minute
)

// lacksClaim reports whether a Pod has a claim of the annotation for which exists is false.
func lacksClaim(pod *corev1.Pod, exists func(claim string) bool) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		c := v.PersistentVolumeClaim
		return c != nil && modeluse.IsClaimName(c.ClaimName) && !exists(c.ClaimName)
	})
}

func expectedLabelFor(pod *corev1.Pod, namespace string) string {
	return strings.TrimSuffix(requiredLabelFor(pod, namespace), labelSuffix) + expectedSuffix
}

// markEarly does step 1. It reports whether the Pod has got the preference.
func markEarly(pod *corev1.Pod, namespace string) (prefers bool) {
	metav1.SetMetaDataLabel(&pod.ObjectMeta, earlyLabel, labelValue)
	// A Pod without an owner may be applied again, and the API server would refuse its own, shorter list.
	if !mayPrefer(pod) || len(pod.OwnerReferences) == 0 && slices.ContainsFunc(preferences(pod), isOwn) {
		return false
	}
	shieldAlternatives(pod)
	expected := corev1.NodeSelectorRequirement{Key: expectedLabelFor(pod, namespace), Operator: corev1.NodeSelectorOpExists}
	nodeAffinityOf(pod).PreferredDuringSchedulingIgnoredDuringExecution = append(preferences(pod), corev1.PreferredSchedulingTerm{
		Weight: max(weightFor(pod), 1), Preference: corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{expected}},
	})
	return true
}

func isEarly(pod *corev1.Pod) bool { return pod.Labels[earlyLabel] != "" }

// asRequiring returns the marked Pods whose models are arriving, changed as if they required them.
func asRequiring(marked []corev1.Pod, volumes *modelVolumes) (all []corev1.Pod) {
	for i := range marked {
		pod := &marked[i]
		isArriving := func(model string) bool { return volumes.unfinished[model] || volumes.fresh[model] }
		if requiredLabel(pod) == "" && slices.ContainsFunc(volumes.modelsOf(pod), isArriving) {
			pod = pod.DeepCopy()
			require(pod, pod.Namespace)
			all = append(all, *pod)
		}
	}
	return all
}

// expectedLabels returns the labels of step 3, by node.
func expectedLabels(placed []placement) map[string][]string {
	byNode := map[string][]string{}
	for _, place := range placed {
		if place.node != nil && isEarly(place.pod) {
			byNode[place.node.Name] = append(byNode[place.node.Name], expectedLabelFor(place.pod, place.pod.Namespace))
		}
	}
	return byNode
}

// changeExpected adds the changes of a node's labels of step 3.
func changeExpected(changes map[string]*string, n *corev1.Node, expected []string) {
	for label := range n.Labels {
		if strings.HasSuffix(label, expectedSuffix) && !slices.Contains(expected, label) {
			changes[label] = nil
		}
	}
	for _, label := range expected {
		if n.Labels[label] != labelValue {
			changes[label] = new(labelValue)
		}
	}
}

// expectedPods returns the argument of Region.ExpectPods.
func expectedPods(placed []placement) (pods []corev1.Pod) {
	for _, place := range placed {
		if place.keep && place.lacks {
			pod := *place.pod
			pod.Spec.NodeName = place.node.Name
			pods = append(pods, pod)
		}
	}
	return pods
}

package kube

import corev1 "k8s.io/api/core/v1"

// PodCondition returns a condition of a Pod, or the zero value.
func PodCondition(pod *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range pod.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// PodIs reports whether a condition is true.
func PodIs(pod *corev1.Pod, kind corev1.PodConditionType) bool {
	return PodCondition(pod, kind).Status == corev1.ConditionTrue
}

// IsUnschedulable reports whether a scheduler has found no node for a Pod.
func IsUnschedulable(pod *corev1.Pod) bool {
	return PodCondition(pod, corev1.PodScheduled).Reason == corev1.PodReasonUnschedulable
}

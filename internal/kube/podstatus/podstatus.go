// Package podstatus reads the conditions of Pods, for the controller and the commands.
package podstatus

import corev1 "k8s.io/api/core/v1"

// Condition returns a condition of a Pod, or the zero value.
func Condition(pod *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range pod.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// Is reports whether a condition is true.
func Is(pod *corev1.Pod, kind corev1.PodConditionType) bool {
	return Condition(pod, kind).Status == corev1.ConditionTrue
}

// IsUnschedulable reports whether a scheduler has found no node for a Pod.
func IsUnschedulable(pod *corev1.Pod) bool {
	return Condition(pod, corev1.PodScheduled).Reason == corev1.PodReasonUnschedulable
}

package conditions

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/events"

	"github.com/shoal-project/shoal/internal/text/problem"
)

// This file records the Events of users' Pods for all loops of the controller. It shortens each
// Event to the API server's limit. If the Pod's owner lacks the rights for the remedy, it adds who
// must act.

// PodEvent has the fields of an Event of the API group events.k8s.io.
type PodEvent struct {
	Type, Reason, Action, Message string
	// Needs are the rights for the remedies in Message.
	Needs problem.Needs
}

// RecordPodEvent records an Event of a Pod.
func RecordPodEvent(to events.EventRecorder, pod *corev1.Pod, e PodEvent) {
	note := e.Needs.Note()
	message := Truncate(e.Message, MaxMessageBytes-len(note)) + note
	to.Eventf(pod, nil, e.Type, e.Reason, e.Action, "%s", message)
}

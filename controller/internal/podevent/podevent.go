// Package podevent records the Events of users' Pods. All loops of the controller use it, so that each Event fits into
// the API server's limit, and says who must act if the Pod's owner lacks the rights for its remedy.
package podevent

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/events"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/messages/tenant"
)

// Event has the fields of an Event of the API group events.k8s.io.
type Event struct {
	Type, Reason, Action, Message string
}

// Record records an Event of a Pod.
func Record(to events.EventRecorder, pod *corev1.Pod, e Event) {
	note := tenant.WhoActs(e.Message)
	message := conditions.Truncate(e.Message, conditions.MaxMessageBytes-len(note)) + note
	to.Eventf(pod, nil, e.Type, e.Reason, e.Action, "%s", message)
}

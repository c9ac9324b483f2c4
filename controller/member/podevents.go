package member

import (
	"context"
	"log/slog"
	"strings"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

// maxPodEvents is how many Pods one reconciliation tells. Each needs a request to the API server.
const maxPodEvents = 20

// podEvents tells running Pods about damaged, missing and unsigned models, and starting Pods what they wait for.
type podEvents struct {
	events    events.EventRecorder
	pods      client.Reader
	apiServer client.Reader
	log       *slog.Logger
	recorded  map[podEvent]bool
	told      map[waitEvent]bool // see recordWaiting
}

type podEvent struct{ pod, node, reason, message string }

func concernsRunningPods(reason string) bool {
	return reason == stuck.FilesDamaged || reason == stuck.NotShown || reason == stuck.RunsUnsigned
}

// record records the Events of running Pods, and the given ones, if they are new. It reports whether some are left for
// the next call.
func (e *podEvents) record(ctx context.Context, byModel map[string][]obstacle, wanted ...podEvent) (unfinished bool) {
	for _, all := range byModel {
		for _, o := range all {
			if !concernsRunningPods(o.Reason) {
				continue
			}
			for _, pod := range o.pods {
				wanted = append(wanted, podEvent{pod, o.node, o.Reason, hidePods(o.Message, o.pods, namespaceOf(pod))})
			}
		}
	}
	before, requests := e.recorded, 0
	e.recorded = map[podEvent]bool{}
	for _, event := range wanted {
		done := before[event] || e.recorded[event]
		if !done && requests < maxPodEvents {
			requests++
			done = e.send(ctx, event)
		}
		e.recorded[event], unfinished = done, unfinished || !done
	}
	return unfinished
}

// send looks the Pod up, because kubectl describe finds Events by its UID. A node can name only its own Pods.
func (e *podEvents) send(ctx context.Context, event podEvent) (done bool) {
	pod, err := e.findPod(ctx, event)
	if client.IgnoreNotFound(err) != nil {
		e.log.Warn("cannot tell a Pod about its volume", "pod", event.pod, "error", err)
		return false
	}
	action := "Check-" + digest.FromString(event.message).Encoded()[:8] // see recordWaiting
	if err == nil && pod.Spec.NodeName == event.node {
		conditions.RecordPodEvent(e.events, &pod, conditions.PodEvent{
			Type: corev1.EventTypeWarning, Reason: event.reason, Action: action, Message: event.message,
			Needs: stuck.Needs(event.reason),
		})
	}
	return true
}

// findPod returns the Pod of an event, or an empty one. A node that has lost its state knows only the UID.
func (e *podEvents) findPod(ctx context.Context, event podEvent) (pod corev1.Pod, err error) {
	if namespace, name, _ := strings.Cut(event.pod, "/"); namespace != "" && name != "" {
		err = e.pods.Get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, &pod)
		return pod, err
	}
	var onNode corev1.PodList
	if event.reason == stuck.NotShown {
		fromCache := &client.ListOptions{Raw: &metav1.ListOptions{ResourceVersion: "0"}}
		err = e.apiServer.List(ctx, &onNode, client.MatchingFields{"spec.nodeName": event.node}, fromCache)
	}
	for i := range onNode.Items {
		if string(onNode.Items[i].UID) == event.pod {
			return onNode.Items[i], nil
		}
	}
	return pod, err
}

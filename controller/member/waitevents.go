package member

import (
	"slices"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The kubelet shows an answer of the CSI driver only every two to four minutes, and only to one of the Pods that share a
// claim on a node. This file tells all of them what their peer reports.

// Reasons of Events of Pods that wait without an obstacle.
const reasonDownloading, reasonArrived = "ModelDownloading", "ModelArrived"

// maxWaitEvents is how many Events one reconciliation records. The recorder drops what exceeds its queue of 1000.
const maxWaitEvents = 200

// waitEvent is an Event of a Pod that waits for a volume.
type waitEvent struct {
	pod                               types.UID
	model, eventType, reason, message string
	needs                             problem.Needs
}

// recordWaiting records the Events of waiting Pods that are new. It reports whether some are left for the next call.
func (e *podEvents) recordWaiting(o *clusterObjects, byModel map[string][]obstacle, waits map[string][]wire.Wait) (unfinished bool) {
	before, sent := e.told, 0
	e.told = map[waitEvent]bool{}
	for i := range o.starting {
		p := &o.starting[i]
		for _, event := range append(o.waitEventsOf(p, byModel, waits[p.Spec.NodeName]), o.imageEventsOf(p)...) {
			key := event
			if event.eventType == corev1.EventTypeWarning || event.reason == reasonNotPrefetched {
				key.message = "" // the text of an error can change with each try
			}
			done := before[key] || e.told[key]
			if !done && sent < maxWaitEvents {
				sent, done = sent+1, true
				// The recorder takes Events that differ only in their message for repetitions, and drops the message.
				action := "Wait-" + digest.FromString(event.message).Encoded()[:8]
				conditions.RecordPodEvent(e.events, p, conditions.PodEvent{
					Type: event.eventType, Reason: event.reason, Action: action, Message: event.message,
					Needs: event.needs,
				})
			}
			e.told[key], unfinished = done, unfinished || !done
		}
	}
	return unfinished
}

// waitEventsOf returns what a starting Pod waits for. `waits` are those of its node.
func (o *clusterObjects) waitEventsOf(p *corev1.Pod, byModel map[string][]obstacle, waits []wire.Wait) (all []waitEvent) {
	if hasMounts(p) || !p.DeletionTimestamp.IsZero() {
		return nil
	}
	name := p.Namespace + "/" + p.Name
	for _, v := range p.Spec.Volumes {
		model, isModel := o.modelOf(p.Namespace, v)
		if !isModel || v.Image != nil { // the kubelet reports the pull of an image volume
			continue
		}
		for _, in := range byModel[model] {
			waitsToo := model != "" && len(in.pods) > 0 || slices.Contains(in.pods, name)
			// Another namespace may have another rule, and has its own Pods of Fluid.
			dependsOnNamespace := in.Reason == stuck.NotSigned || in.Reason == stuck.NoFluidPod
			if dependsOnNamespace && waitsToo {
				waitsToo = slices.ContainsFunc(in.pods, func(pod string) bool { return namespaceOf(pod) == p.Namespace })
			}
			if in.node == p.Spec.NodeName && !concernsRunningPods(in.Reason) && waitsToo {
				message := hidePods(in.Message, in.pods, p.Namespace)
				all = append(all, waitEvent{p.UID, model, corev1.EventTypeWarning, in.Reason, message, in.Needs})
			}
		}
		for _, w := range waits {
			reason := reasonDownloading
			if w.Arrived {
				reason = reasonArrived
			}
			if w.Model == model && (model != "" || w.Pod == name) {
				all = append(all, waitEvent{p.UID, model, corev1.EventTypeNormal, reason, w.Message, 0})
			}
		}
	}
	return all
}

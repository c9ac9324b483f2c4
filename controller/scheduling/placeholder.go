package scheduling

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// No new node has the label that a Pod requires, so no autoscaler adds a node for that Pod. Two kinds of Pods in Shoal's
// namespace act for it (docs/adr/0026-placeholders-ask-for-nodes.md):
//
//   - A placeholder has the requests and rules of a Pod, until a node with room has the models. Autoscalers see it
//     as unschedulable, but it is never scheduled, so it takes nothing from other Pods.
//   - A keeper requests nothing. It keeps autoscalers from removing a node that downloads for a waiting Pod.

const (
	// placeholderTemplate is the chart's PodTemplate for both kinds. It owns them, so they go when it goes.
	placeholderTemplate = "shoal-placeholder"
	placeholderPrefix   = placeholderTemplate + "-"
	keeperPrefix        = placeholderPrefix + "keeper-"
	// forPodAnnotation names the Pod for which a placeholder asks.
	forPodAnnotation = "shoal.dev/for-pod"
	// noScheduler is the scheduler of placeholders. Nobody runs it.
	noScheduler = "shoal-placeholder"
	// keeperLabel is on all keepers.
	keeperLabel = "shoal.dev/keeper"
	// apartLabel has the same value on the placeholders of Pods that keep apart from each other.
	apartLabel = "shoal.dev/apart"
	// schedulerGrace is how long the scheduler has to make room for a Pod by preemption, after a node got the label.
	schedulerGrace = 5 * time.Second
	// autoscalerPatience is how long an autoscaler may take for a node: Cluster Autoscaler's --max-node-provision-time.
	autoscalerPatience = 15 * time.Minute
	// keeperInterval is the shortest time between two keepers of a node, whose kubelet may refuse each of them.
	keeperInterval = time.Minute
)

const reasonNoPlaceholder = "NoPlaceholder"

// placeholders creates and deletes both kinds of Pods.
type placeholders struct {
	namespace string
	client    client.Client
	apiServer client.Reader
	pods      podview.Lister // those that exist
	events    events.EventRecorder
	told      map[types.UID]bool // the Pods that know why they have no placeholder
}

func (p *placeholders) list(ctx context.Context) ([]corev1.Pod, error) {
	var pods corev1.PodList
	err := p.pods.List(ctx, &pods)
	return pods.Items, err
}

func (p *placeholders) owns(pod *corev1.Pod) bool {
	return pod.Namespace == p.namespace && strings.HasPrefix(pod.Name, placeholderPrefix)
}

// update makes the Pods that the placements need, and deletes the others. It returns the prospects by model.
func (p *placeholders) update(ctx context.Context, placed []placement, existing []corev1.Pod, now time.Time) (map[string]Prospect, error) {
	wanted := map[string]bool{}
	pods, expected := make([][]*corev1.Pod, len(placed)), make([]Prospect, len(placed))
	for i := range placed {
		pods[i], expected[i] = neededPods(&placed[i], now)
		for _, pod := range pods[i] {
			wanted[pod.Name] = true
		}
	}
	// Deletions come first. An autoscaler that saw a placeholder beside the one that replaces it would add another node.
	current := map[string]*corev1.Pod{}
	for i := range existing {
		pod := &existing[i]
		current[pod.Name] = pod
		if !wanted[pod.Name] && pod.DeletionTimestamp.IsZero() {
			if err := p.client.Delete(ctx, pod); client.IgnoreNotFound(err) != nil {
				return nil, err
			}
		}
	}
	var template corev1.PodTemplate // read when the first Pod is created
	prospects, told := map[string]Prospect{}, map[types.UID]bool{}
	for i, prospect := range expected {
		for _, pod := range pods[i] {
			found := current[pod.Name]
			if found != nil && now.Sub(found.CreationTimestamp.Time) > autoscalerPatience {
				prospect.Expected = false
			}
			if err := p.ensure(ctx, pod, found, &template, now); err != nil {
				prospect = Prospect{Obstacle: "Shoal cannot create its placeholder: " + err.Error()}
			}
		}
		if user := placed[i].pod; prospect.Obstacle != "" {
			if !p.told[user.UID] {
				p.tellOf(prospect.Obstacle, user)
			}
			told[user.UID] = true
		}
		for _, model := range placed[i].models {
			prospects[model] = prospects[model].and(prospect, placed[i].pod)
		}
	}
	p.told = told
	return prospects, nil
}

// tellOf tells a Pod why it has no placeholder. A policy's message is cut, so that the remedy fits into the Event.
func (p *placeholders) tellOf(obstacle string, user *corev1.Pod) {
	conditions.RecordPodEvent(p.events, user, conditions.PodEvent{
		Type: corev1.EventTypeWarning, Reason: reasonNoPlaceholder, Action: "AskForNode",
		Needs: problem.Helm,
		Message: fmt.Sprintf("No autoscaler adds or keeps a node for this Pod, because %.650s. Create the Pod without "+
			"shoal.dev/schedule: required. If a policy refuses the placeholder, adapt the values placeholders of Shoal's chart", obstacle),
	})
}

// ensure completes a Pod from the template and creates it, unless it was found and has not ended.
func (p *placeholders) ensure(ctx context.Context, pod, found *corev1.Pod, template *corev1.PodTemplate, now time.Time) error {
	switch {
	case found == nil:
	case podview.HasEnded(found):
		if err := p.deleteEnded(ctx, found, now); err != nil {
			return err
		}
	default:
		return p.markUnschedulable(ctx, found) // the controller may have stopped before that
	}
	if template.Name == "" {
		if err := p.apiServer.Get(ctx, client.ObjectKey{Namespace: p.namespace, Name: placeholderTemplate}, template); err != nil {
			return err
		}
	}
	base := template.Template.DeepCopy()
	complete := &corev1.Pod{ObjectMeta: base.ObjectMeta, Spec: base.Spec}
	complete.Namespace, complete.Name = p.namespace, pod.Name
	complete.OwnerReferences = []metav1.OwnerReference{
		{APIVersion: "v1", Kind: "PodTemplate", Name: template.Name, UID: template.UID, Controller: new(true)},
	}
	metav1.SetMetaDataLabel(&complete.ObjectMeta, kube.NoBackupLabel, "true")
	for key, value := range pod.Labels {
		metav1.SetMetaDataLabel(&complete.ObjectMeta, key, value)
	}
	for key, value := range pod.Annotations {
		metav1.SetMetaDataAnnotation(&complete.ObjectMeta, key, value)
	}
	s, own := &complete.Spec, &pod.Spec
	s.Containers[0].Resources = resourcesOf(pod, s.Containers[0].Resources)
	if own.NodeName == "" { // a keeper has the template's tolerations
		s.SchedulerName, s.Tolerations = noScheduler, own.Tolerations
	}
	s.NodeName, s.NodeSelector, s.Affinity = own.NodeName, own.NodeSelector, own.Affinity
	s.TopologySpreadConstraints = own.TopologySpreadConstraints
	if err := p.client.Create(ctx, complete); err != nil {
		return client.IgnoreAlreadyExists(err)
	}
	return p.markUnschedulable(ctx, complete)
}

// deleteEnded frees the name of a keeper that the kubelet has evicted or refused. Autoscalers ignore such a Pod, and would
// remove its node during the download.
func (p *placeholders) deleteEnded(ctx context.Context, keeper *corev1.Pod, now time.Time) error {
	if now.Sub(keeper.CreationTimestamp.Time) < keeperInterval {
		return fmt.Errorf("the kubelet of %s has ended it: %s", keeper.Spec.NodeName, strings.TrimRight(keeper.Status.Message, ". "))
	}
	err := p.client.Delete(ctx, keeper, client.Preconditions{UID: &keeper.UID})
	if apierrors.IsConflict(err) { // it is replaced already
		return nil
	}
	return client.IgnoreNotFound(err)
}

// markUnschedulable tells autoscalers that a placeholder needs a node. No scheduler looks at it.
func (p *placeholders) markUnschedulable(ctx context.Context, pod *corev1.Pod) error {
	if pod.Spec.NodeName != "" || kube.IsUnschedulable(pod) {
		return nil
	}
	before := pod.DeepCopy()
	pod.Status.Conditions = []corev1.PodCondition{{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable, LastTransitionTime: metav1.Now(),
		Message: "it asks an autoscaler for a node for the Pod " + pod.Annotations[forPodAnnotation] + ", and never runs",
	}}
	return client.IgnoreNotFound(p.client.Status().Patch(ctx, pod, client.MergeFrom(before)))
}

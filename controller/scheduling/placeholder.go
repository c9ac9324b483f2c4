package scheduling

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/resource"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// No new node has the label that a Pod requires, so no autoscaler adds a node for that Pod. Two kinds of Pods in Shoal's
// namespace act for it (docs/adr/0026-placeholders-ask-for-nodes.md):
//
//   - A placeholder has the requests and rules of a Pod that fits on no node. It can land only on a new node, and is
//     deleted as soon as it has one.
//   - A keeper requests nothing. It keeps autoscalers from removing a node that downloads for a waiting Pod.

const (
	// placeholderTemplate is the chart's PodTemplate for both kinds. It owns them, so they go when it goes.
	placeholderTemplate = "shoal-placeholder"
	placeholderPrefix   = placeholderTemplate + "-"
	keeperPrefix        = placeholderPrefix + "keeper-"
	// forPodAnnotation names the Pod for which a placeholder asks.
	forPodAnnotation = "shoal.dev/for-pod"
	// apartLabel has the same value on the placeholders of Pods that keep apart from each other.
	apartLabel = "shoal.dev/apart"
	// schedulerGrace is how long the scheduler has to make room for a Pod by preemption, after a node got the label.
	schedulerGrace = 5 * time.Second
	// autoscalerPatience is how long an autoscaler may take for a node: Cluster Autoscaler's --max-node-provision-time.
	autoscalerPatience = 15 * time.Minute
)

// placeholders creates and deletes both kinds of Pods.
type placeholders struct {
	namespace string
	client    client.Client
	apiServer client.Reader
	pods      client.Reader // those that exist
}

func (p *placeholders) list(ctx context.Context) ([]corev1.Pod, error) {
	var pods corev1.PodList
	err := p.pods.List(ctx, &pods)
	return pods.Items, err
}

func (p *placeholders) owns(pod *corev1.Pod) bool {
	return pod.Namespace == p.namespace && strings.HasPrefix(pod.Name, placeholderPrefix)
}

// update makes the Pods that the placements need, and deletes the others. It returns the prospects of the Pods that fit
// on no node, by model.
func (p *placeholders) update(ctx context.Context, placed []placement, existing []corev1.Pod, nodes []corev1.Node) (map[string]Prospect, error) {
	now, current := time.Now(), map[string]*corev1.Pod{}
	for i := range existing {
		current[existing[i].Name] = &existing[i]
	}
	var template corev1.PodTemplate // read when the first Pod is created
	wanted, prospects := map[string]bool{}, map[string]Prospect{}
	for i := range placed {
		place := &placed[i]
		pod, prospect := standIn(place, now)
		if pod != nil && !wanted[pod.Name] {
			found := current[pod.Name]
			// A placeholder with a node holds its GPUs. If the Pod still needs one, it gets another when this one is gone.
			wanted[pod.Name] = found == nil || found.Spec.NodeName == pod.Spec.NodeName
			switch {
			case found == nil:
				if err := p.create(ctx, pod, &template, nodes); err != nil {
					prospect = Prospect{Obstacle: "Shoal cannot create its placeholder: " + err.Error()}
				}
			case now.Sub(found.CreationTimestamp.Time) > autoscalerPatience:
				prospect.Expected = false
			}
		}
		for _, model := range place.models {
			prospects[model] = prospects[model].and(prospect, place.pod)
		}
	}
	var failed error
	for _, pod := range current {
		if !wanted[pod.Name] && pod.DeletionTimestamp.IsZero() {
			failed = errors.Join(failed, client.IgnoreNotFound(p.client.Delete(ctx, pod)))
		}
	}
	return prospects, failed
}

// create completes a Pod from the template, and creates it.
func (p *placeholders) create(ctx context.Context, pod *corev1.Pod, template *corev1.PodTemplate, nodes []corev1.Node) error {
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
	for key, value := range pod.Labels {
		metav1.SetMetaDataLabel(&complete.ObjectMeta, key, value)
	}
	for key, value := range pod.Annotations {
		metav1.SetMetaDataAnnotation(&complete.ObjectMeta, key, value)
	}
	s, own := &complete.Spec, &pod.Spec
	if own.NodeName == "" {
		exclude(pod, corev1.LabelHostname, hostsFor(pod, nodes))
		s.Containers[0].Resources = own.Containers[0].Resources
	}
	s.NodeName, s.NodeSelector, s.Affinity, s.Tolerations = own.NodeName, own.NodeSelector, own.Affinity, own.Tolerations
	s.TopologySpreadConstraints = own.TopologySpreadConstraints
	return client.IgnoreAlreadyExists(p.client.Create(ctx, complete))
}

// hostsFor returns the hosts on which a Pod would fit if they were empty. A placeholder avoids them, because its high
// priority would take each GPU that becomes free away from the Pods that wait for it.
func hostsFor(pod *corev1.Pod, nodes []corev1.Node) (hosts []string) {
	wants := needsOf(pod).despiteSoftTaints()
	for i := range nodes {
		if host := nodes[i].Labels[corev1.LabelHostname]; host != "" && (usage{}).fits(wants, &nodes[i]) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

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
		ObjectMeta: metav1.ObjectMeta{Name: keeperPrefix + shortHash([]byte(node))},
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
			c.LabelSelector, c.MatchLabelKeys = siblings, nil
			pod.Spec.TopologySpreadConstraints = append(pod.Spec.TopologySpreadConstraints, c)
		}
	}
	if own.Affinity.PodAntiAffinity == nil {
		return
	}
	required := &pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	for _, term := range own.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
		if isAboutSiblings(term) {
			*required = append(*required, corev1.PodAffinityTerm{TopologyKey: term.TopologyKey, LabelSelector: siblings})
		}
	}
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

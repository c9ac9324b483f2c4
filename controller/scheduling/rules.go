package scheduling

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// This file expresses the rules of a waiting Pod as one node affinity. Shoal chooses a node by it, and a placeholder
// asks an autoscaler for a node with it.

// withoutRequirement returns a copy of a Pod that neither requires nor prefers its models.
func withoutRequirement(pod *corev1.Pod) *corev1.Pod {
	label, free := requiredLabel(pod), pod.DeepCopy()
	delete(free.Spec.NodeSelector, label)
	affinity := free.Spec.Affinity.NodeAffinity
	for _, term := range affinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		for i, e := range term.MatchExpressions {
			if e.Key == label { // replaced by one that is always true, because an empty term matches no node
				term.MatchExpressions[i] = corev1.NodeSelectorRequirement{Key: "shoal.dev/unused", Operator: corev1.NodeSelectorOpDoesNotExist}
			}
		}
	}
	isShoals := func(term corev1.PreferredSchedulingTerm) bool { return !isOwn(term) }
	affinity.PreferredDuringSchedulingIgnoredDuringExecution = slices.DeleteFunc(preferences(free), isShoals)
	return free
}

// restrict lets a Pod with a required node affinity run only on nodes that also match one of the terms.
func restrict(pod *corev1.Pod, terms ...corev1.NodeSelectorTerm) {
	required := pod.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	var both []corev1.NodeSelectorTerm
	for _, own := range required.NodeSelectorTerms {
		if len(own.MatchExpressions)+len(own.MatchFields) == 0 { // it matches no node
			continue
		}
		for _, term := range terms {
			both = append(both, corev1.NodeSelectorTerm{
				MatchExpressions: slices.Concat(own.MatchExpressions, term.MatchExpressions),
				MatchFields:      slices.Concat(own.MatchFields, term.MatchFields),
			})
		}
	}
	required.NodeSelectorTerms = both
}

// exclude keeps such a Pod off the nodes on which a label has one of the values.
func exclude(pod *corev1.Pod, label string, values []string) {
	if len(values) > 0 {
		values = slices.Compact(slices.Sorted(slices.Values(values)))
		restrict(pod, corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{
			{Key: label, Operator: corev1.NodeSelectorOpNotIn, Values: values},
		}})
	}
}

// avoid excludes forbidden domains from such a Pod, and returns its needs. Only the needs exclude hosts: Karpenter ignores
// a placeholder whose node affinity names the label for them.
func avoid(pod *corev1.Pod, forbidden map[string][]string) needs {
	for _, label := range slices.Sorted(maps.Keys(forbidden)) {
		if label != corev1.LabelHostname {
			exclude(pod, label, forbidden[label])
		}
	}
	withHosts := pod.DeepCopy()
	exclude(withHosts, corev1.LabelHostname, forbidden[corev1.LabelHostname])
	return needsOf(withHosts)
}

// boundClaims remembers where the volumes of claims are, for resourceCheckInterval. The cache has
// only Shoal's claims, and each pass would otherwise send two requests for each waiting Pod.
type boundClaims struct {
	terms map[client.ObjectKey][]corev1.NodeSelectorTerm
	since time.Time
}

// restrictToVolumes lets a Pod run only where its other volumes are, such as a disk in one zone. It reports
// whether the scheduler waits for a claim: for one that does not exist, or for that of a model to be bound.
func (b *boundClaims) restrictToVolumes(ctx context.Context, from client.Reader, pod *corev1.Pod, models *modelVolumes) (waits bool, _ error) {
	// A new Pod may have a new claim with a known name.
	if time.Since(b.since) > resourceCheckInterval || !pod.CreationTimestamp.Add(time.Second).Before(b.since) {
		*b = boundClaims{map[client.ObjectKey][]corev1.NodeSelectorTerm{}, time.Now()}
	}
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim == nil {
			continue
		}
		key := client.ObjectKey{Namespace: pod.Namespace, Name: v.PersistentVolumeClaim.ClaimName}
		if _, isModel := models.claims[key]; isModel {
			waits = waits || !models.bound[key]
			continue
		}
		switch err := b.read(ctx, from, key); {
		case apierrors.IsNotFound(err):
			waits = true
		case err != nil:
			return false, fmt.Errorf("reading the volume of the claim %s: %w", key, err)
		}
		if terms := b.terms[key]; len(terms) > 0 {
			restrict(pod, terms...)
		}
	}
	return waits, nil
}

// read adds a claim to b.terms, unless it is known or not bound.
func (b *boundClaims) read(ctx context.Context, from client.Reader, key client.ObjectKey) error {
	if _, known := b.terms[key]; known {
		return nil
	}
	var claim corev1.PersistentVolumeClaim
	if err := from.Get(ctx, key, &claim); err != nil || claim.Spec.VolumeName == "" {
		return err
	}
	var volume corev1.PersistentVolume
	if err := from.Get(ctx, client.ObjectKey{Name: claim.Spec.VolumeName}, &volume); err != nil {
		return err
	}
	b.terms[key] = nil
	if a := volume.Spec.NodeAffinity; a != nil && a.Required != nil {
		b.terms[key] = a.Required.NodeSelectorTerms
	}
	return nil
}

// neighbour is a Pod that requires its models, and the node on which it runs or is expected.
type neighbour struct {
	pod  *corev1.Pod
	node *corev1.Node
}

// forbiddenDomains returns the values of node labels that a Pod's required anti-affinity and hard spread constraints
// forbid, by label. Most of these rules are about the other replicas of its workload, which require their models, too.
// holders are the nodes with the Pod's models: the scheduler spreads it only over their domains.
func forbiddenDomains(pod *corev1.Pod, neighbours []neighbour, holders []*corev1.Node) map[string][]string {
	forbidden := map[string][]string{}
	count := func(key string, matches func(*corev1.Pod) bool) map[string]int32 {
		byDomain := map[string]int32{}
		for _, n := range neighbours {
			if domain, ok := n.node.Labels[key]; ok && matches(n.pod) {
				byDomain[domain]++
			}
		}
		return byDomain
	}
	if apart := pod.Spec.Affinity.PodAntiAffinity; apart != nil {
		for _, term := range apart.RequiredDuringSchedulingIgnoredDuringExecution {
			taken := count(term.TopologyKey, matcherOf(term, pod.Namespace))
			forbidden[term.TopologyKey] = slices.AppendSeq(forbidden[term.TopologyKey], maps.Keys(taken))
		}
	}
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable != corev1.DoNotSchedule {
			continue
		}
		pods := count(c.TopologyKey, matcherOf(corev1.PodAffinityTerm{LabelSelector: c.LabelSelector}, pod.Namespace))
		for _, n := range holders {
			if domain, ok := n.Labels[c.TopologyKey]; ok {
				pods[domain] += 0
			}
		}
		forbidden[c.TopologyKey] = append(forbidden[c.TopologyKey], crowdedDomains(pods, c)...)
	}
	return forbidden
}

// crowdedDomains returns the domains in which one more Pod would break a spread constraint.
func crowdedDomains(pods map[string]int32, c corev1.TopologySpreadConstraint) (crowded []string) {
	var fewest int32
	if len(pods) > 0 && (c.MinDomains == nil || len(pods) >= int(*c.MinDomains)) {
		fewest = slices.Min(slices.Collect(maps.Values(pods)))
	}
	for domain, count := range pods {
		if count+1-fewest > c.MaxSkew {
			crowded = append(crowded, domain)
		}
	}
	return crowded
}

// matcherOf returns a function that reports whether the term of a Pod in namespace is about another Pod. A selector of
// namespaces counts as all of them.
func matcherOf(term corev1.PodAffinityTerm, namespace string) func(*corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(term.LabelSelector)
	return func(other *corev1.Pod) bool {
		inScope := term.NamespaceSelector != nil || slices.Contains(term.Namespaces, other.Namespace) ||
			len(term.Namespaces) == 0 && other.Namespace == namespace
		return err == nil && inScope && selector.Matches(labels.Set(other.Labels))
	}
}

// despiteSoftTaints returns needs that taints with the effect PreferNoSchedule do not limit.
func (n needs) despiteSoftTaints() needs {
	soft := corev1.Toleration{Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectPreferNoSchedule}
	n.tolerations = append(slices.Clone(n.tolerations), soft)
	return n
}

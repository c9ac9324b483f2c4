package member

import (
	"fmt"
	"slices"
	"strings"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/internal/text/words"
)

// The nodes check signatures. The member reports what they find, and makes no volume that goes past their check.

const reasonVolumeNotChecked = "VolumeNotChecked"

// signedFor returns wire.DesiredModel.SignedFor: the most lenient of the namespaces that accept r. Among equals, it is
// the first one.
func signedFor(
	policy *signature.Policy, r *shoalv1alpha1.ModelReplica, namespaces map[string]*metav1.PartialObjectMetadata,
) string {
	if policy == nil || len(r.Spec.Namespaces) == 0 {
		return ""
	}
	rank := func(n v1alpha1.NamespaceName) int {
		switch rule := policy.RuleFor(string(n)); {
		case namespaceProblem(r, string(n), namespaces[string(n)]) != "":
			return 3
		case rule.Enforced():
			return 2
		case rule != nil:
			return 1
		}
		return 0
	}
	return string(slices.MinFunc(r.Spec.Namespaces, func(a, b v1alpha1.NamespaceName) int { return rank(a) - rank(b) }))
}

// withoutUnchecked returns a copy of r without the namespaces whose rule forbids their kind of volume, and a message
// about them. Their claims are then deleted: Kubernetes keeps them for running Pods, and starts no new Pod with them.
func withoutUnchecked(
	policy *signature.Policy, r *shoalv1alpha1.ModelReplica, existing volumes,
) (allowed *shoalv1alpha1.ModelReplica, refusal string) {
	allowed = new(*r)
	allowed.Spec.Namespaces = nil
	var refused []string
	for _, n := range r.Spec.Namespaces {
		rule, pv := policy.RuleFor(string(n)), existing.pvs[volumeName(r, string(n))]
		hasFluid := r.Spec.Volume == v1alpha1.VolumeFluid || pv != nil && isOfFluid(pv)
		forbidden := hasFluid && rule.Enforced() || r.Spec.Volume == v1alpha1.VolumeImage && !rule.AllowsImageVolumes()
		if forbidden {
			refused = append(refused, string(n))
		}
		if !forbidden || pv != nil && !isOfFluid(pv) { // planNamespace keeps an earlier, checked volume for its Pods
			allowed.Spec.Namespaces = append(allowed.Spec.Namespaces, n)
		}
	}
	if len(refused) == 0 {
		return r, ""
	}
	kind, advice := v1alpha1.VolumeFluid, "set spec.targets.clusters.volume to CSI"
	switch r.Spec.Volume {
	case v1alpha1.VolumeImage:
		kind, advice = r.Spec.Volume, advice+", or the rule's allowImageVolumes if another tool checks them"
	case v1alpha1.VolumeCSI:
		advice = "the earlier claim is replaced after the end of its Pods"
	}
	return allowed, fmt.Sprintf("signatures are enforced in %s, and nodes cannot check them for the volume %s: %s. "+
		"Running Pods go on", words.FirstOf(refused, ", "), kind, advice)
}

// setSigned sets the condition Signed while nodes miss a signature. Its reason is conditions.ReasonNotSigned if no
// namespace can start a Pod.
func (s *replicaState) setSigned() {
	kind := shoalv1alpha1.ConditionSigned
	found := slices.DeleteFunc(slices.Clone(s.stuck), func(o obstacle) bool {
		return o.Reason != stuck.NotSigned && o.Reason != stuck.RunsUnsigned
	})
	mayStart := func(n v1alpha1.NamespaceName) bool {
		return !slices.ContainsFunc(found, func(o obstacle) bool { return s.refuses(o, string(n)) })
	}
	refused := len(slices.DeleteFunc(slices.Clone(s.replica.Spec.Namespaces), mayStart))
	enforced := refused > 0 || slices.ContainsFunc(found, func(o obstacle) bool { return o.Reason == stuck.NotSigned })
	switch _, complete := s.countedNodes(); {
	case !complete:
	case len(found) == 0:
		apimeta.RemoveStatusCondition(&s.replica.Status.Conditions, kind)
	case !enforced:
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonNotEnforced, found[0].String())
	case refused < len(s.replica.Spec.Namespaces):
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonIncomplete, found[0].String())
	default:
		s.setCondition(kind, metav1.ConditionFalse, conditions.ReasonNotSigned, found[0].String())
	}
}

// refuses reports whether a missing signature also keeps new Pods of a namespace from starting.
func (s *replicaState) refuses(o obstacle, namespace string) bool {
	rule := s.policy.RuleFor(namespace)
	if len(o.pods) == 0 || slices.Equal(o.pods, s.region.waitingPods[s.replica.Name]) { // a download without a mount
		return rule.Enforced() && s.policy.RuleFor(s.signedFor) == rule
	}
	return rule.Enforced() && slices.ContainsFunc(o.pods, func(pod string) bool {
		return s.policy.RuleFor(namespaceOf(pod)) == rule
	})
}

// namespaceOf returns the first part of NAMESPACE/NAME.
func namespaceOf(pod string) string {
	namespace, _, _ := strings.Cut(pod, "/")
	return namespace
}

// unsignedEvents returns the Events of Pods that get no node, because nodes refuse to fetch the model that they require.
func unsignedEvents(states []*replicaState) (all []podEvent) {
	for _, s := range states {
		pods := s.region.waitingPods[s.replica.Name]
		if len(pods) == 0 {
			continue
		}
		found := s.stuckDownloads()
		if i := slices.IndexFunc(found, func(o obstacle) bool { return o.Reason == stuck.NotSigned }); i >= 0 {
			for _, pod := range pods {
				all = append(all, podEvent{pod: pod, reason: stuck.NotSigned, message: found[i].Message})
			}
		}
	}
	return all
}

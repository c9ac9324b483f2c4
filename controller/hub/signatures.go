package hub

import (
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/oci/signature"
)

// Signatures can be made at any time after the packing, and flow one way:
//
//	source, if it has the same digest ──▶ first registry (status.firstImage) ──▶ other registries
//
// Each registry has an operation for them (signaturework.go). It is apart from the copy of the image, so that its
// failure never makes the image count as lost. This file decides when it runs.

// observedSignatures is what is known about the signatures of an object.
type observedSignatures struct {
	// first is the index of the registry in which the model is signed.
	first int
	// rules apply to the object's namespaces. The enforced ones come first.
	rules []*signature.Rule
	// key is nil unless the hub may sign the object. unlisted says why a hub with a key may not.
	key      *signature.Signer
	unlisted string
	// proven means that this process has computed the image's digest from a listed source. proof is the operation that
	// does so if the packing has not.
	proven bool
	proof  operationState
	// question changes when earlier answers are void, and occasion when they have to be renewed at once.
	question, occasion string
	// missed means that nodes of a cluster refuse the model.
	missed bool
}

func (s observedSignatures) enforced() bool { return len(s.rules) > 0 && s.rules[0].Enforced() }

// observeSignatures sets o.signatures, and the signatures of o.registries.
func (h *reconciler) observeSignatures(md *v1alpha1.ModelDistribution, o *observed) {
	s := observedSignatures{
		first: firstRegistry(*o, md.Status.FirstImage), rules: rulesOf(h.cfg.Signatures, md),
		proof: h.proofsFor(md).state(operationKey{md.UID, proveOperation}),
	}
	if signing := h.cfg.Signing; signing != nil {
		if s.unlisted = signing.whyUnlisted(md); s.unlisted == "" && signing.KeyErr != nil {
			s.unlisted = "correct the Secret of the Helm value signatures.signing.keySecret, and restart the controller (" +
				conditions.OneLine(signing.KeyErr) + ")"
		} else if s.unlisted == "" {
			proven, _ := h.proven.Load(md.UID)
			s.key, s.proven = signing.Key, proven == o.packed
		}
	}
	for _, c := range o.clusters {
		signed := c.condition(shoalv1alpha1.ConditionSigned)
		if c.chosen && signed.Status == metav1.ConditionFalse && signed.Reason != conditions.ReasonNotEnforced {
			s.missed = true
		}
	}
	s.question = fmt.Sprintf("%s %q %t", o.packed, s.rules, s.key != nil)
	s.occasion = fmt.Sprint(md.Generation, s.proven, md.Annotations[v1alpha1.SignedAtAnnotation], o.builtIn.signingKey)
	for i, l := range o.locations {
		op := h.signatures.state(operationKey{md.UID, l.Reference()})
		o.registries[i].signaturesRun = op.Running
		if last, _ := op.Result.(signatureState); last.question == s.question {
			o.registries[i].signatures = last
		}
	}
	o.signatures = s
}

// firstRegistry returns the index of the registry with the recorded image, or else of the one that is packed into first.
func firstRegistry(o observed, recorded string) int {
	order := registries.PackOrder(o.locations, o.sourceRegion)
	for _, i := range order {
		if o.locations[i].PinnedReference(o.packed) == recorded {
			return i
		}
	}
	return order[0] // an object without registries has the built-in one
}

func rulesOf(policy *signature.Policy, md *v1alpha1.ModelDistribution) []*signature.Rule {
	namespaces := []v1alpha1.NamespaceName{v1alpha1.NamespaceName(md.Namespace)}
	if c := md.Spec.Targets.Clusters; c != nil {
		namespaces = append(namespaces, c.Namespaces...)
	}
	var enforced, others []*signature.Rule
	for _, n := range namespaces {
		switch rule := policy.RuleFor(string(n)); {
		case rule == nil || slices.Contains(enforced, rule) || slices.Contains(others, rule):
		case rule.Enforced():
			enforced = append(enforced, rule)
		default:
			others = append(others, rule)
		}
	}
	return append(enforced, others...)
}

// signatureSources returns the registries whose signatures registry i gets.
func signatureSources(md *v1alpha1.ModelDistribution, o observed, i int) (from []registries.Location) {
	if md.Spec.Paused {
		return nil
	}
	if first := o.signatures.first; i != first {
		if o.registries[first].hasImage() { // otherwise the status shows that already
			from = append(from, o.locations[first])
		}
		return from
	}
	if isUnchangedCopy(md) {
		l, _, err := registries.ImageLocation(md.Spec.ModelSource.Image)
		if err == nil && l.PinnedReference(o.packed) != o.locations[i].PinnedReference(o.packed) {
			from = append(from, l)
		}
	}
	if o.builtIn.isLeftover && o.builtIn.enabled {
		from = append(from, o.builtIn.location)
	}
	return from
}

// While a model waits, the pause is a twentieth of the time so far: 2 s at first, 15 s after 5 minutes, and a minute
// after 20 minutes.
const minSignaturePause, maxSignaturePause, waitPerPause = 2 * time.Second, time.Minute, 20

// signaturesDue returns when the operation of registry i has to run again. It is the zero time if nothing is due before
// the next recheck.
func signaturesDue(o observed, i int) time.Time {
	s, last := o.signatures, o.registries[i].signatures
	waited := last.ended.Sub(last.since)
	switch {
	case last.ended.IsZero() || !o.registries[i].hasImage():
		return time.Time{}
	case last.occasion != s.occasion, i != s.first && o.registries[s.first].signatures.changed.After(last.began):
		return last.ended
	case s.missed && !last.missed:
		return last.ended.Add(minSignaturePause)
	case s.missed || last.answer.refusedBy.Enforced():
		return last.ended.Add(min(max(minSignaturePause, waited/waitPerPause), maxSignaturePause))
	case last.failed():
		return last.ended.Add(max(minSignaturePause, waited)) // which doubles the pause
	}
	return time.Time{}
}

// hasAllSignatures reports whether the first registry has got those of the leftover since the spec has changed.
func hasAllSignatures(o observed) bool {
	last := o.registries[o.signatures.first].signatures
	isBeingSigned := o.builtIn.signingKey != ""
	return last.occasion == o.signatures.occasion && !last.needsLeftover && !isBeingSigned
}

package hub

import (
	"cmp"
	"fmt"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
)

const notByHub = "the hub does not sign it: "

// setSigned sets whether all registries have the signatures that the hub's policy asks for. It only reports: the nodes
// decide, by the policy of their own cluster.
func (w conditionWriter) setSigned() {
	kind, s := v1alpha1.ConditionSigned, w.o.signatures
	switch unwanted := len(s.rules) == 0 && s.key == nil; {
	case unwanted && s.unlisted == "":
		apimeta.RemoveStatusCondition(&w.status.Conditions, kind)
		return
	case unwanted:
		w.set(kind, false, conditions.ReasonNotRequired, "no rule of the hub asks for a signature, and "+notByHub+s.unlisted)
		return
	case w.o.packed == "":
		w.set(kind, false, conditions.ReasonWaiting, "the image is not packed yet")
		return
	}
	i := worstRegistry(w.o)
	switch last, at := w.o.registries[i].signatures, w.o.locations[i].Reference(); {
	case !last.answer.known:
		w.setSignedUnknown(i)
	case last.answer.refusedBy == nil:
		w.set(kind, true, conditions.ReasonDone, w.signedMessage())
	case i == s.first:
		w.setNotSigned(last)
	case !last.failed() && last.began.Before(w.o.registries[s.first].signatures.changed):
		w.set(kind, false, conditions.ReasonInProgress, "the signature is being copied to "+at)
	default:
		reason, why := conditions.ReasonNotCopied, last.answer.why
		if !last.answer.refusedBy.Enforced() {
			reason = conditions.ReasonNotEnforced
		}
		if last.failed() {
			why = conditions.OneLine(cmp.Or(last.copyErr, last.checkErr, last.signErr))
		}
		w.set(kind, false, reason, "the signature has not reached "+at+": "+why)
	}
}

// worstRegistry returns the registry that decides the condition Signed: the first one, unless another one is worse.
func worstRegistry(o observed) int {
	rank := func(i int) int {
		switch answer := o.registries[i].signatures.answer; {
		case answer.refusedBy.Enforced(), !answer.known && i == o.signatures.first:
			return 3
		case answer.refusedBy != nil:
			return 2
		case !answer.known:
			return 1
		}
		return 0
	}
	worst := o.signatures.first
	for i := range o.registries {
		if rank(i) > rank(worst) {
			worst = i
		}
	}
	return worst
}

// setSignedUnknown is for a registry that has not answered this process yet. An earlier result stays.
func (w conditionWriter) setSignedUnknown(i int) {
	kind := v1alpha1.ConditionSigned
	if c := apimeta.FindStatusCondition(w.status.Conditions, kind); c != nil && c.ObservedGeneration == w.md.Generation {
		stillFails := c.Reason == conditions.ReasonNotCopied || i == w.o.signatures.first && conditions.NeedsAction(c.Reason)
		if c.Status == metav1.ConditionTrue || stillFails {
			return
		}
	}
	message := "the signatures in " + w.o.locations[i].Reference() + " have not been checked yet"
	if err := w.o.registries[i].signatures.checkErr; err != nil {
		message += ": " + conditions.OneLine(err)
	}
	w.setState(kind, metav1.ConditionUnknown, conditions.ReasonWaiting, message)
}

func (w conditionWriter) signedMessage() string {
	first := w.o.registries[w.o.signatures.first].signatures
	message := "it is signed by " + first.answer.signer
	if first.answer.byFiles {
		message = "its model.sig is signed by " + first.answer.signer + ", and agrees with the file table. " +
			"Nodes hash the files before the first mount"
	}
	if why := w.whyNotByHub(); first.lacksOwn && why != "" {
		message += ". Also, " + notByHub + why
	}
	return message
}

// setNotSigned describes a refusal in the first registry.
func (w conditionWriter) setNotSigned(last signatureState) {
	kind, s, rule, why := v1alpha1.ConditionSigned, w.o.signatures, last.answer.refusedBy, w.whyNotByHub()
	if last.lacksOwn && why == "" {
		w.set(kind, false, conditions.ReasonInProgress, fmt.Sprintf(
			"the hub signs it after it has compared the image with its source. It reads %d sources at a time", parallelProofs))
		return
	}
	if len(s.rules) == 0 {
		w.set(kind, false, conditions.ReasonNotEnforced, notByHub+cmp.Or(why, last.answer.why))
		return
	}
	reason, verb := conditions.ReasonNotSigned, "refuses"
	if !rule.Enforced() {
		reason, verb = conditions.ReasonNotEnforced, "warns of"
	}
	message := fmt.Sprintf("the signature rule for %s %s it: %s", rule, verb, last.answer.why)
	if why != "" {
		message += ". Also, " + notByHub + why
	} else if s.key != nil {
		message += ". Check that the rule has the hub's key"
	}
	w.set(kind, false, reason, message+". To sign it, run: "+rule.SignCommand(w.status.FirstImage, replicaName(w.md)))
}

// whyNotByHub returns what keeps a hub with a key from signing, or "".
func (w conditionWriter) whyNotByHub() string {
	s := w.o.signatures
	differs, _ := s.proof.Result.(error)
	switch err := cmp.Or(w.o.registries[s.first].signatures.signErr, differs, s.proof.Err); {
	case s.key == nil:
		return s.unlisted
	case w.md.Spec.Paused:
		return pausedMessage
	case err != nil:
		return conditions.OneLine(err)
	}
	return ""
}

// missingSignature returns the condition Signed if Ready has to wait for it, and otherwise nil.
func (w conditionWriter) missingSignature() *metav1.Condition {
	c := apimeta.FindStatusCondition(w.status.Conditions, v1alpha1.ConditionSigned)
	if !w.o.signatures.enforced() || c.Status == metav1.ConditionTrue || c.Reason == conditions.ReasonNotEnforced {
		return nil
	}
	if answer := w.o.registries[worstRegistry(w.o)].signatures.answer; answer.known && !answer.refusedBy.Enforced() {
		return nil
	}
	return c
}

// describeSignatures sets status.firstImage, and notes the registries that have the image and do not get signatures.
func describeSignatures(o observed, status *v1alpha1.ModelDistributionStatus) {
	for i, r := range o.registries {
		if o.packed != "" && i == o.signatures.first {
			status.FirstImage = o.locations[i].PinnedReference(o.packed)
		}
		if err, s := r.signatures.copyErr, &status.Registries[i]; err != nil && r.copy.Succeeded && s.Message == "" {
			s.Message = conditions.Shorten("the registry has the image, but new signatures cannot be copied to it: " +
				conditions.OneLine(err))
		}
	}
}

package hub

import (
	"context"
	"errors"
	"fmt"

	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/sources"
)

// A person may give a packed version another endpoint, which should be a mirror. The version keeps its
// image and its Pods in any case. But it is not Ready if the new endpoint has other files, and its record
// names the earlier endpoint until the new one has shown the same files (ADR 42).

const endpointOperation = "endpoint"

// observedEndpoint is zero unless a new endpoint has yet to show the version's files.
type observedEndpoint struct {
	// before is the record with the earlier endpoint.
	before *record.Record
	// answer is nil until this process has asked the new one.
	answer *endpointAnswer
}

// endpointAnswer is the result of the operation. err is no error of it, which would ask every minute.
type endpointAnswer struct {
	question string
	err      error
}

func (h *reconciler) observeEndpoint(md *v1alpha1.ModelDistribution) observedEndpoint {
	before := record.Annotated(md)
	isOfImage := before != nil && isPacked(md) && before.Image.Digest == md.Status.Digest
	if !isOfImage || before.HasEndpointOf(&md.Spec) || followsSource(md) || !md.DeletionTimestamp.IsZero() {
		return observedEndpoint{}
	}
	answer, _ := h.holds.state(operationKey{md.UID, endpointOperation}).Result.(endpointAnswer)
	if answer.question != endpointQuestion(md) {
		return observedEndpoint{before: before}
	}
	return observedEndpoint{before, &answer}
}

func endpointQuestion(md *v1alpha1.ModelDistribution) string {
	return fmt.Sprint(record.Of(md), sources.SecretName(&md.Spec.ModelSource))
}

// recordOf is record.Of, with the earlier endpoint if the new one has not shown the files.
func (h *reconciler) recordOf(md *v1alpha1.ModelDistribution) *record.Record {
	r, e := record.Of(md), h.observeEndpoint(md)
	if isConfirmed := e.answer != nil && e.answer.err == nil; e.before != nil && !isConfirmed {
		r.Source = e.before.Source
	}
	return r
}

func (h *reconciler) startCheckingEndpoint(md *v1alpha1.ModelDistribution, o observed) {
	question := endpointQuestion(md)
	work := func(ctx context.Context, report func(packing.Progress)) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, sourceTime)
		defer cancel()
		_, err := h.packer.FindRevision(ctx, presentTask(md, o.locations[0]), record.ImageOf(md), report)
		return endpointAnswer{question, err}, nil
	}
	h.holds.ensureStarted(operationKey{md.UID, endpointOperation}, question, work)
}

// describeEndpoint sets the condition SourceResolved. Silence is no sign of other files: only Jobs may
// reach the endpoint.
func (w conditionWriter) describeEndpoint() {
	kind, e := v1alpha1.ConditionSourceResolved, w.o.endpoint
	resolved := "the source's revision is " + w.status.Revision
	last := apimeta.FindStatusCondition(w.status.Conditions, kind)
	switch {
	case e.answer == nil && last != nil && last.ObservedGeneration == w.md.Generation: // the hub has restarted
	case e.answer == nil:
		w.set(kind, false, conditions.ReasonInProgress, "the new endpoint is being asked for the revision "+w.status.Revision)
	case e.answer.err == nil:
		w.set(kind, true, conditions.ReasonDone, resolved)
	case errors.Is(e.answer.err, packing.ErrSourceDiffers):
		w.set(kind, false, "SourceFailed", fmt.Sprintf("Pods still get the files from the endpoint %.200q, which the new one lacks: "+
			"name that endpoint again, or for other files, delete the object, and %s: %s",
			e.before.Endpoint(), replaceAdvice, conditions.OneLine(e.answer.err)))
	default:
		w.set(kind, true, conditions.ReasonDone, fmt.Sprintf("%s, from the endpoint %.200q. The new one may have other files: %s",
			resolved, e.before.Endpoint(), conditions.OneLine(e.answer.err)))
	}
}

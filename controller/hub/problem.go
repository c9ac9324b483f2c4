package hub

import (
	"cmp"
	"errors"
	"slices"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// describeProblem sets status.problem. It has what the errors behind the conditions know, and what
// general reasons such as Failed do not tell.
func describeProblem(o observed, status *v1alpha1.ModelDistributionStatus) {
	status.Problem = nil
	if apimeta.IsStatusConditionTrue(status.Conditions, v1alpha1.ConditionReady) {
		return
	}
	errs := []error{o.packing.Err}
	for _, r := range o.registries {
		errs = append(errs, r.copy.Err)
	}
	reason, needs := "", problem.NeedsOf(errors.Join(errs...))
	if slices.ContainsFunc(errs, builtin.IsFull) {
		reason = builtin.ReasonFull
	}
	if errors.Is(errors.Join(errs...), registry.ErrDamaged) {
		needs |= problem.Registry
	}
	if o.packingWaitsFor != "" && !o.builtIn.answers {
		needs |= problem.OwnPods
	} else if o.packingWaitsFor != "" { // for an upload
		needs |= problem.Models
	}
	for _, c := range o.clusters {
		needs |= c.needs()
		ready := c.condition(shoalv1alpha1.ConditionReady)
		if ready.Reason == conditions.ReasonNotSigned {
			reason = cmp.Or(reason, ready.Reason)
		}
	}
	if names := needs.Names(); reason != "" || len(names) > 0 {
		status.Problem = &v1alpha1.ProblemStatus{Reason: reason, Needs: names}
	}
}

// needs returns the rights for the remedies in the message of a cluster.
func (c observedCluster) needs() problem.Needs {
	if err := cmp.Or(c.unreachable, c.err); err != nil {
		return conditions.Needs(string(clusters.ReasonOf(err))) | problem.NeedsOf(err)
	}
	ready := c.condition(shoalv1alpha1.ConditionReady)
	switch {
	case ready.Status != metav1.ConditionFalse:
		return 0
	case ready.Reason != conditions.ReasonFailed:
		return conditions.Needs(ready.Reason)
	case c.condition(shoalv1alpha1.ConditionVolumesReady).Reason == conditions.ReasonFailed:
		return problem.ClusterObjects | problem.Models // a namespace, a quota, or a name that is taken
	}
	return problem.Helm | problem.Models // the mirror's upstreams, or the model's pull Secret
}

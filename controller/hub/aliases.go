package hub

import (
	"context"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
)

// listDistributions returns ModelDistributions, with the earlier names of their fields resolved, and with the
// default registry.
func (h *reconciler) listDistributions(ctx context.Context, which ...client.ListOption) ([]v1alpha1.ModelDistribution, error) {
	return listFrom(ctx, h.client, which...)
}

func listFrom(ctx context.Context, from client.Reader, which ...client.ListOption) ([]v1alpha1.ModelDistribution, error) {
	var list v1alpha1.ModelDistributionList
	if err := from.List(ctx, &list, which...); err != nil {
		return nil, err
	}
	for i := range list.Items {
		list.Items[i].Spec.ResolveAliases()
		registries.SetDefaultRegistry(&list.Items[i])
	}
	return list.Items, nil
}

// withoutAliases returns a copy of p for a ModelReplica. A member of release 0.1.0 refuses the
// earlier name of nodeCount. p may be nil.
func withoutAliases(p *v1alpha1.PreloadConfig) *v1alpha1.PreloadConfig {
	if p = p.DeepCopy(); p.ResolveAliases() {
		p.Nodes = nil //nolint:staticcheck // it is removed
	}
	return p
}

// setWarm repeats the preloaded nodes under their name in release 0.0.1.
func setWarm(s *v1alpha1.Summary) {
	s.Warm = s.Preloaded //nolint:staticcheck // for programs that read the earlier name
}

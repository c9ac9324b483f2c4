package hub

import (
	"context"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
)

// listDistributions returns ModelDistributions with the default registry.
func (h *reconciler) listDistributions(ctx context.Context, which ...client.ListOption) ([]v1alpha1.ModelDistribution, error) {
	return listFrom(ctx, h.client, which...)
}

func listFrom(ctx context.Context, from client.Reader, which ...client.ListOption) ([]v1alpha1.ModelDistribution, error) {
	var list v1alpha1.ModelDistributionList
	if err := from.List(ctx, &list, which...); err != nil {
		return nil, err
	}
	for i := range list.Items {
		registries.SetDefaultRegistry(&list.Items[i])
	}
	return list.Items, nil
}

package clusters

import (
	"context"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// removeFirstLogin deletes the Secret that release 0.0.1 wrote for a ModelReplica. It contains the
// credentials for pushing, which must stay in the hub. No owner deletes it, so it has to go before the
// ModelReplica forgets its name.
func (w *writer) removeFirstLogin(ctx context.Context, r *shoalv1alpha1.ModelReplica) error {
	if r.Spec.PullSecret != r.Name+".pull" {
		return nil
	}
	return w.deleteSecret(ctx, r.Spec.PullSecret)
}

package clusters

import (
	"context"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// obsoleteAnnotation of a ModelReplica lists the pull Secrets that it does not use any more, separated by spaces. The
// hub cannot list Secrets, so it would otherwise forget one whose deletion fails.
const obsoleteAnnotation = "shoal.dev/obsolete-secrets"

// ObsoleteSecrets returns the names of the pull Secrets that r has used, and that are not deleted yet.
func ObsoleteSecrets(r *shoalv1alpha1.ModelReplica) []string {
	return strings.Fields(r.Annotations[obsoleteAnnotation])
}

// withObsoleteSecrets returns the annotations that a ModelReplica gets when it changes from existing to wanted.
func withObsoleteSecrets(wanted, existing *shoalv1alpha1.ModelReplica) map[string]string {
	names := append(ObsoleteSecrets(existing), existing.Spec.PullSecret)
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" || name == wanted.Spec.PullSecret })
	if len(names) == 0 {
		return wanted.Annotations
	}
	slices.Sort(names)
	return labels.Merge(wanted.Annotations, labels.Set{obsoleteAnnotation: strings.Join(slices.Compact(names), " ")})
}

// RemoveObsoleteSecrets deletes the ObsoleteSecrets of a ModelReplica, which must have been read from the cluster.
// Errors are like those of ApplyReplica. Behind an engine, the cluster deletes them itself.
func (i *Inventory) RemoveObsoleteSecrets(ctx context.Context, cluster string, r *shoalv1alpha1.ModelReplica) error {
	return i.sendDirectly(ctx, cluster, func(ctx context.Context, w *writer) error { return w.removeObsoleteSecrets(ctx, r) })
}

func (w *writer) removeObsoleteSecrets(ctx context.Context, r *shoalv1alpha1.ModelReplica) error {
	for _, name := range ObsoleteSecrets(r) {
		if !strings.HasPrefix(name, LoginPrefix) && name != r.Name+".pull" {
			continue // no hub has written it
		}
		if err := w.deleteSecret(ctx, name); err != nil {
			return err
		}
	}
	gone := map[string]*string{obsoleteAnnotation: nil}
	if r.Spec.PullSecret == "" {
		gone[loginAnnotation], gone[loginOwnerAnnotation] = nil, nil
	}
	return w.annotate(ctx, r, gone)
}

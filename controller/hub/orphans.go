package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
)

// A ModelReplica is an orphan if its ModelDistribution was deleted without it: while Shoal was uninstalled, or while
// the cluster did not answer. A missing ModelDistribution alone does not prove that. A hub that has moved to another
// cluster with its ID sees all ModelReplicas before the user has applied the objects again. So each ModelReplica names
// the cluster in which its ModelDistribution was, and only the hub in that cluster deletes it.

// homeOf returns the cluster of r's ModelDistribution. Earlier releases wrote only the hub's ID, which is the same UID
// by default.
func homeOf(r *shoalv1alpha1.ModelReplica) string {
	return cmp.Or(r.Annotations[clusters.HomeAnnotation], r.Labels[clusters.HubLabel])
}

// homeCluster returns the identity of the hub's own cluster, or "" if the hub may not read it.
func (h *reconciler) homeCluster(ctx context.Context) (string, error) {
	if home := h.home.Load(); home != nil {
		return *home, nil
	}
	var system corev1.Namespace
	switch err := h.apiServer.Get(ctx, types.NamespacedName{Name: metav1.NamespaceSystem}, &system); {
	case apierrors.IsForbidden(err):
		h.cfg.Log.WarnContext(ctx, "ModelReplicas without a ModelDistribution will not be deleted", "error", err)
	case err != nil:
		return "", fmt.Errorf("read the identity of the hub's cluster: %w", err)
	}
	h.home.Store(new(string(system.UID)))
	return string(system.UID), nil
}

// removeOrphans deletes the ModelReplicas of a ModelDistribution that the cache does not have.
func (h *reconciler) removeOrphans(ctx context.Context, key types.NamespacedName) error {
	if h.clusters == nil {
		return nil
	}
	home, err := h.homeCluster(ctx)
	if err != nil {
		return err
	}
	name := key.Namespace + "." + key.Name
	var failed error
	for _, c := range h.clusters.List() {
		r, err := h.clusters.Replica(ctx, c.Name, name)
		if err != nil || !r.DeletionTimestamp.IsZero() || homeOf(r) != home {
			continue // a cluster that cannot be used causes a reconciliation when it is back
		}
		if err := h.apiServer.Get(ctx, key, &v1alpha1.ModelDistribution{}); !apierrors.IsNotFound(err) {
			return errors.Join(failed, err) // if it exists, the cache was outdated
		}
		h.cfg.Log.InfoContext(ctx, "deleting a ModelReplica whose ModelDistribution is gone", "cluster", c.Name, "model", name)
		failed = errors.Join(failed, h.clusters.RemoveReplica(ctx, c.Name, name))
	}
	return failed
}

package scheduling

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// excludeFromBackups keeps Velero from copying a Pod's models, which it could not write back into a
// read-only volume. The policies in charts/shoal/templates/backups.yaml do the same.
//
// own are the volumes that the Pod had before its admission. Shoal adds only models and caches.
func (w *Webhook) excludeFromBackups(
	ctx context.Context, pod *corev1.Pod, namespace string, own []corev1.Volume,
) (failed error) {
	for _, v := range pod.Spec.Volumes {
		isAdded := !slices.ContainsFunc(own, func(o corev1.Volume) bool { return o.Name == v.Name })
		isModel, err := w.isModel(ctx, v, namespace)
		if isAdded || isModel {
			kube.NoBackupOfVolume(&pod.ObjectMeta, v.Name)
		}
		failed = errors.Join(failed, err)
	}
	return failed
}

func (w *Webhook) isModel(ctx context.Context, v corev1.Volume, namespace string) (bool, error) {
	switch c := v.PersistentVolumeClaim; {
	case v.CSI != nil:
		return v.CSI.Driver == driver, nil
	case v.Image != nil:
		var all shoalv1alpha1.ModelReplicaList
		err := w.client.List(ctx, &all, client.HasLabels{replicaLabel}, client.UnsafeDisableDeepCopy)
		isShown := func(r shoalv1alpha1.ModelReplica) bool { return namesImage(v, &r) }
		return slices.ContainsFunc(all.Items, isShown), err
	case c == nil:
		return false, nil
	case modeluse.IsClaimName(c.ClaimName) && c.ClaimName == v.Name: // the claim may not exist yet
		return true, nil
	default:
		var claim corev1.PersistentVolumeClaim
		err := w.client.Get(ctx, client.ObjectKey{Namespace: namespace, Name: c.ClaimName}, &claim)
		return claim.Labels[replicaLabel] != "", client.IgnoreNotFound(err)
	}
}

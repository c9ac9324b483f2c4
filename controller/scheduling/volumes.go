package scheduling

import (
	"context"
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/imagevolumes"
)

// modelVolumes says which volumes of Pods are models.
type modelVolumes struct {
	// byModel has the objects on which the nodes of a model are listed, by the name of its ModelReplica.
	byModel map[string][]client.Object
	claims  map[client.ObjectKey]string // the model of each PVC
	images  []*shoalv1alpha1.ModelReplica
	// fetchable are the models that a further node may fetch.
	fetchable map[string]bool
}

func listVolumes(ctx context.Context, from client.Reader) (*modelVolumes, error) {
	var claims corev1.PersistentVolumeClaimList
	var replicas shoalv1alpha1.ModelReplicaList
	if err := errors.Join(from.List(ctx, &claims), from.List(ctx, &replicas)); err != nil {
		return nil, err
	}
	v := &modelVolumes{byModel: map[string][]client.Object{}, claims: map[client.ObjectKey]string{}, fetchable: map[string]bool{}}
	slices.SortFunc(replicas.Items, func(a, b shoalv1alpha1.ModelReplica) int { return strings.Compare(a.Name, b.Name) })
	claimNames := map[string]string{}
	for i := range replicas.Items {
		r := &replicas.Items[i]
		claimNames[r.Name], v.fetchable[r.Name] = r.Spec.ClaimName, !r.Spec.Paused && r.DeletionTimestamp.IsZero()
		if r.Spec.Volume == v1alpha1.VolumeImage {
			v.byModel[r.Name], v.images = append(v.byModel[r.Name], r), append(v.images, r)
		}
	}
	for i := range claims.Items {
		// A model has further PVCs, which only Fluid's Pods mount.
		claim := &claims.Items[i]
		if owner := metav1.GetControllerOf(claim); owner != nil && claimNames[owner.Name] == claim.Name {
			v.byModel[owner.Name] = append(v.byModel[owner.Name], claim)
			v.claims[client.ObjectKeyFromObject(claim)] = owner.Name
		}
	}
	return v, nil
}

// modelsOf returns the models that a Pod mounts.
func (v *modelVolumes) modelsOf(pod *corev1.Pod) (mounted []string) {
	for _, volume := range pod.Spec.Volumes {
		if c := volume.PersistentVolumeClaim; c != nil {
			if model, ok := v.claims[client.ObjectKey{Namespace: pod.Namespace, Name: c.ClaimName}]; ok {
				mounted = append(mounted, model)
			}
		}
		// If several models have the image, a node needs only one of them.
		names := func(r *shoalv1alpha1.ModelReplica) bool { return namesImage(volume, r) }
		if i := slices.IndexFunc(v.images, names); i >= 0 {
			mounted = append(mounted, v.images[i].Name)
		}
	}
	return mounted
}

// namesImage reports whether a volume is the image of r.
func namesImage(volume corev1.Volume, r *shoalv1alpha1.ModelReplica) bool {
	return r.Spec.Volume == v1alpha1.VolumeImage && imagevolumes.Shows(volume, r.Spec.Reference, string(r.Spec.ModelVersion))
}

package scheduling

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/draft"
)

// modelVolumes says which volumes of Pods are models.
type modelVolumes struct {
	// byModel has the objects on which the nodes of a model are listed, by the name of its ModelReplica.
	byModel map[string][]client.Object
	claims  map[client.ObjectKey]string // the model of each PVC
	bound   map[client.ObjectKey]bool   // the same
	images  []*shoalv1alpha1.ModelReplica
	// fetchable are the models that a further node may fetch.
	fetchable map[string]bool
	// unfinished are the models that are being packed for Pods. fresh are those with a ModelReplica younger than expectFor,
	// or with a draft.
	unfinished, fresh, drafts map[string]bool
}

// listVolumes also counts the claims of the annotation shoal.dev/use that will soon exist. unfinished is the result of
// Region.UnfinishedClaims.
func listVolumes(ctx context.Context, from client.Reader, unfinished map[client.ObjectKey]string) (*modelVolumes, error) {
	var claims corev1.PersistentVolumeClaimList
	var replicas shoalv1alpha1.ModelReplicaList
	shared := client.UnsafeDisableDeepCopy
	if err := errors.Join(from.List(ctx, &claims, shared), from.List(ctx, &replicas, shared)); err != nil {
		return nil, err
	}
	v := &modelVolumes{byModel: map[string][]client.Object{}, claims: map[client.ObjectKey]string{}, fetchable: map[string]bool{}}
	v.unfinished, v.fresh, v.drafts = map[string]bool{}, map[string]bool{}, map[string]bool{}
	v.bound = map[client.ObjectKey]bool{}
	for claim, model := range unfinished {
		v.claims[claim], v.fetchable[model], v.unfinished[model] = model, true, true
	}
	claimNames := map[string]string{}
	for i := range replicas.Items {
		r := &replicas.Items[i]
		claimNames[r.Name], v.fetchable[r.Name] = r.Spec.ClaimName, !r.Spec.Paused && r.DeletionTimestamp.IsZero()
		isDraft := draft.Is(r.Spec.Reference)
		v.drafts[r.Name], v.unfinished[r.Name] = isDraft, isDraft && v.unfinished[r.Name]
		v.fresh[r.Name] = isDraft || time.Since(r.CreationTimestamp.Time) < expectFor
		if v.fresh[r.Name] && modeluse.IsClaimName(r.Spec.ClaimName) && len(r.Spec.Namespaces) > 0 {
			v.claims[client.ObjectKey{Namespace: string(r.Spec.Namespaces[0]), Name: r.Spec.ClaimName}] = r.Name
		}
		if r.Spec.Volume == v1alpha1.VolumeImage {
			v.byModel[r.Name], v.images = append(v.byModel[r.Name], r), append(v.images, r)
		}
	}
	slices.SortFunc(v.images, func(a, b *shoalv1alpha1.ModelReplica) int { return strings.Compare(a.Name, b.Name) })
	for i := range claims.Items {
		// A model has further PVCs, which only Fluid's Pods mount.
		claim := &claims.Items[i]
		if owner := metav1.GetControllerOf(claim); owner != nil && claimNames[owner.Name] == claim.Name {
			v.byModel[owner.Name] = append(v.byModel[owner.Name], claim)
			v.claims[client.ObjectKeyFromObject(claim)] = owner.Name
			v.bound[client.ObjectKeyFromObject(claim)] = claim.Status.Phase == corev1.ClaimBound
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

// knowsAll reports whether each model of a Pod's annotation has a claim, or is being packed.
func (v *modelVolumes) knowsAll(pod *corev1.Pod) bool {
	return !lacksClaim(pod, func(name string) bool { return v.claims[client.ObjectKey{Namespace: pod.Namespace, Name: name}] != "" })
}

// namesImage reports whether a volume is the image of r.
func namesImage(volume corev1.Volume, r *shoalv1alpha1.ModelReplica) bool {
	return r.Spec.Volume == v1alpha1.VolumeImage && kube.ShowsImageVolume(volume, r.Spec.Reference, string(r.Spec.ModelVersion))
}

package member

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
)

// A restore from a backup creates PVs and PVCs without their owner. A ModelReplica takes back those
// that it would create itself. planPair then adopts, completes, binds or replaces them.
//
// A label proves nothing, because a tenant can put it on any PVC. The proof is the PV: only
// administrators create PVs, and a PVC cannot change the one that it names.
//
// All other objects without an owner stay as they are. Their ModelReplica may be restored next.

// ownerless are the PVs and PVCs that have Shoal's label, and belong to nothing.
type ownerless struct {
	pvs  map[string]*corev1.PersistentVolume
	pvcs map[client.ObjectKey]*corev1.PersistentVolumeClaim
}

func findOwnerless(pvs []corev1.PersistentVolume, pvcs []corev1.PersistentVolumeClaim) ownerless {
	isOwnerless := func(o client.Object) bool {
		return len(o.GetOwnerReferences()) == 0 && handedOverTo(o) == ""
	}
	found := ownerless{
		pvs:  map[string]*corev1.PersistentVolume{},
		pvcs: map[client.ObjectKey]*corev1.PersistentVolumeClaim{},
	}
	for i := range pvs {
		if pv := &pvs[i]; isOwnerless(pv) {
			found.pvs[pv.Name] = pv
		}
	}
	for i := range pvcs {
		if pvc := &pvcs[i]; isOwnerless(pvc) {
			found.pvcs[client.ObjectKeyFromObject(pvc)] = pvc
		}
	}
	return found
}

// addRestored adds the restored PVs and PVCs to the volumes of their ModelReplicas.
func (o *clusterObjects) addRestored(ctx context.Context, apiServer client.Reader, from ownerless) error {
	if len(from.pvs)+len(from.pvcs) == 0 {
		return nil
	}
	for i := range o.replicas {
		r := &o.replicas[i]
		own := o.volumes[r.UID]
		for _, namespace := range o.namespacesWithClaim(r) {
			name := volumeName(r, namespace)
			if pv := from.pvs[name]; pv != nil && isVolumeOf(r, namespace, pv) {
				own.pvs[name] = pv
			}
			pvc := from.pvcs[client.ObjectKey{Namespace: namespace, Name: r.Spec.ClaimName}]
			if pvc == nil || !isClaimOf(r, pvc) {
				continue
			}
			isForeign, err := own.isForeignVolume(ctx, apiServer, name)
			if err != nil {
				return err
			}
			if !isForeign {
				own.pvcs[namespace] = pvc
			}
		}
	}
	return nil
}

// namespacesWithClaim returns the namespaces in which r would create a PVC now.
func (o *clusterObjects) namespacesWithClaim(r *shoalv1alpha1.ModelReplica) (names []string) {
	hasClaims := r.Spec.Volume == v1alpha1.VolumeCSI || r.Spec.Volume == v1alpha1.VolumeFluid
	if !hasClaims || !r.DeletionTimestamp.IsZero() {
		return nil
	}
	for _, n := range r.Spec.Namespaces {
		if name := string(n); namespaceProblem(r, name, o.namespaces[name]) == "" {
			names = append(names, name)
		}
	}
	return names
}

// isVolumeOf reports whether a PV with the right name shows r, in any version, to r's PVC.
func isVolumeOf(r *shoalv1alpha1.ModelReplica, namespace string, pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	namesClaim := ref != nil && ref.Namespace == namespace && ref.Name == r.Spec.ClaimName
	isOfShoal := isMountable(r, pv) && pv.Spec.CSI.Driver == Driver
	showsModel := isOfShoal || isOfFluid(pv)
	return hasLabelOf(r, pv) && namesClaim && showsModel
}

// isClaimOf reports whether a PVC with the right name can get nothing but r's PV.
func isClaimOf(r *shoalv1alpha1.ModelReplica, pvc *corev1.PersistentVolumeClaim) bool {
	namesVolume := pvc.Spec.VolumeName == volumeName(r, pvc.Namespace)
	readOnly := []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany}
	return hasLabelOf(r, pvc) && namesVolume && slices.Equal(pvc.Spec.AccessModes, readOnly)
}

func hasLabelOf(r *shoalv1alpha1.ModelReplica, o client.Object) bool {
	return o.GetLabels()[ReplicaLabel] == labelValue(r.Name)
}

// isForeignVolume reports whether a PV exists that is not among v. The cache cannot tell, because it
// has only PVs with Shoal's label.
func (v volumes) isForeignVolume(ctx context.Context, apiServer client.Reader, name string) (bool, error) {
	if v.pvs[name] != nil {
		return false, nil
	}
	switch err := apiServer.Get(ctx, client.ObjectKey{Name: name}, &corev1.PersistentVolume{}); {
	case apierrors.IsNotFound(err):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("look for the volume %s of a restored claim: %w", name, err)
	}
	return true, nil
}

package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// A user deletes a ModelDistribution that Pods use, and applies it again, perhaps with another version. The new
// ModelReplica needs the names of the old one and of its PVCs, which the Pods hold. So the PVCs change their owner:
//
//  1. The hub marks the deleted ModelReplica with SuccessorAnnotation.
//  2. The member hands its volumes over: they lose their owner, and get handedOverAnnotation. The ModelReplica goes.
//  3. The hub creates the new ModelReplica, which adopts the volumes. Until then, new Pods wait for their mount.
//  4. If the image is another one, the PV is replaced. Running Pods keep the files that they have mounted.
//
// Each step follows from the stored objects, so a restarted controller continues. Volumes that nobody adopts are
// deleted when no Pod uses them.

const (
	// handedOverAnnotation is on volumes without an owner. Its value is the name of the ModelReplica that may adopt them.
	handedOverAnnotation = "shoal.dev/handed-over"
	// pvProtection is the finalizer with which Kubernetes keeps a PV that is bound.
	pvProtection = "kubernetes.io/pv-protection"
)

func hasSuccessor(r *shoalv1alpha1.ModelReplica) bool {
	return !r.DeletionTimestamp.IsZero() && r.Annotations[shoalv1alpha1.SuccessorAnnotation] == "true"
}

// handsOver reports whether r leaves its volumes to a successor. It cannot leave a volume of Fluid: a node shows the same
// files to all Pods of such a volume, so new Pods would get the old ones.
func handsOver(r *shoalv1alpha1.ModelReplica, existing volumes) bool {
	return hasSuccessor(r) && !slices.ContainsFunc(slices.Collect(maps.Values(existing.pvs)), isOfFluid)
}

// handedOverTo returns the name of the ModelReplica that may adopt a PV or a PVC, or "". A tenant can
// annotate any PVC, so a PVC also has to name the PV of that ModelReplica.
func handedOverTo(volume client.Object) string {
	replica := volume.GetAnnotations()[handedOverAnnotation]
	pvc, isClaim := volume.(*corev1.PersistentVolumeClaim)
	if isClaim && pvc.Spec.VolumeName != replica+"."+pvc.Namespace {
		return ""
	}
	return replica
}

func isOwned(volume client.Object) bool { return metav1.GetControllerOf(volume) != nil }

// filter returns the PVs and PVCs that match.
func (v volumes) filter(matches func(client.Object) bool) (found []client.Object) {
	for _, pv := range v.pvs {
		if matches(pv) {
			found = append(found, pv)
		}
	}
	for _, pvc := range v.pvcs {
		if matches(pvc) {
			found = append(found, pvc)
		}
	}
	return found
}

// namesOtherImage reports whether a mountable PV names other files than r. While the tracker does not answer, a new Pod
// would get these. Release 0.0.1 wrote the attribute "digest".
func namesOtherImage(pv *corev1.PersistentVolume, r *shoalv1alpha1.ModelReplica) bool {
	_, has, _ := strings.Cut(pv.Spec.CSI.VolumeAttributes["image"], "@")
	has = cmp.Or(has, pv.Spec.CSI.VolumeAttributes["digest"])
	return has != "" && !strings.HasSuffix(r.Spec.Reference, "@"+has)
}

// replace plans the next step to remove a bound PV, whose attributes cannot be changed. planPair then creates it again.
func (p *volumePlan) replace(pv *corev1.PersistentVolume) {
	switch {
	case pv.DeletionTimestamp.IsZero():
		p.delete = append(p.delete, pv)
	case controllerutil.ContainsFinalizer(pv, pvProtection):
		p.unprotect = append(p.unprotect, pv)
	}
}

// applyHandover makes the changes of the plan that concern owners and finalizers.
func (m *reconciler) applyHandover(ctx context.Context, r *shoalv1alpha1.ModelReplica, plan *volumePlan) (failed error) {
	patch := func(before client.Object, change func(client.Object) error) {
		o, _ := before.DeepCopyObject().(client.Object) // a copy has the same type
		err := change(o)
		if err == nil {
			err = m.client.Patch(ctx, o, client.MergeFromWithOptions(before, client.MergeFromWithOptimisticLock{}))
		}
		if isRefusal(err) { // a LimitRange that is newer than a PVC refuses every change of it
			plan.problems = append(plan.problems, fmt.Sprintf("the cluster refuses to change the %s: %s. Or delete it: Shoal creates it again",
				kindAndName(o), describeRefusal(err)))
			return
		}
		failed = errors.Join(failed, m.retryConflict(client.IgnoreNotFound(err)))
	}
	for _, o := range plan.handOver {
		patch(o, func(o client.Object) error {
			o.SetAnnotations(labels.Merge(o.GetAnnotations(), labels.Set{handedOverAnnotation: r.Name}))
			return controllerutil.RemoveControllerReference(r, o, m.client.Scheme())
		})
	}
	for _, o := range plan.adopt {
		patch(o, func(o client.Object) error {
			delete(o.GetAnnotations(), handedOverAnnotation)
			return controllerutil.SetControllerReference(r, o, m.client.Scheme())
		})
	}
	for _, pv := range plan.unprotect {
		patch(pv, func(o client.Object) error {
			controllerutil.RemoveFinalizer(o, pvProtection)
			return nil
		})
	}
	return failed
}

// deleteLeftovers deletes the volumes that no ModelReplica has adopted, and that no Pod uses.
func (m *reconciler) deleteLeftovers(ctx context.Context, leftovers map[string]volumes) (failed error) {
	for _, v := range leftovers {
		if err := m.updateUsers(ctx, v, true); err != nil {
			return errors.Join(failed, err)
		}
		var plan volumePlan
		plan.deleteUnwanted(v, v.inUse)
		failed = errors.Join(failed, m.deleteVolumes(ctx, plan.delete))
	}
	return failed
}

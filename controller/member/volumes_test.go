package member

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// TestPlanVolumes: a PV and a PVC of another release, or of another size.
func TestPlanVolumes(t *testing.T) {
	r := replicaOf(nil)
	namespaces := map[string]*metav1.PartialObjectMetadata{"default": {}}
	plan := func(pv *corev1.PersistentVolume, pvc *corev1.PersistentVolumeClaim) volumePlan {
		have := newVolumes()
		if pv != nil {
			have.pvs[pv.Name] = pv
		}
		if pvc != nil {
			have.pvcs[pvc.Namespace] = pvc
		}
		return planVolumes(r, have, namespaces)
	}
	pv, pvc := volumePair(r, "default")
	pvc.Status.Phase = corev1.ClaimBound
	pv.OwnerReferences = []metav1.OwnerReference{{Name: r.Name, Controller: new(true)}}
	pvc.OwnerReferences = pv.OwnerReferences
	if p := plan(pv, pvc); len(p.create)+len(p.delete)+len(p.pending) > 0 {
		t.Errorf("a complete pair: %+v", p)
	}

	other := pv.DeepCopy()
	other.Spec.CSI.VolumeAttributes = map[string]string{"replica": r.Name, "digest": replicaImage}
	if p := plan(other, pvc); len(p.create)+len(p.delete)+len(p.pending)+len(p.problems) > 0 {
		t.Errorf("a pair of release 4ace467: %+v", p)
	}
	other.Spec.CSI.VolumeAttributes = map[string]string{"later": r.Name}
	if p := plan(other, pvc); len(p.create)+len(p.delete) > 0 || len(p.problems) != 1 {
		t.Errorf("a volume of a newer release: %+v", p)
	}
	known := r.Spec.Volume
	r.Spec.Volume = "Later"
	if p := plan(pv, pvc); len(p.create)+len(p.delete) > 0 || len(p.problems) != 1 {
		t.Errorf("a kind of volume of a newer release: %+v", p)
	}
	r.Spec.Volume = known

	r.Spec.Bytes *= 2
	size := func(o client.Object) int64 {
		if pv, ok := o.(*corev1.PersistentVolume); ok {
			return pv.Spec.Capacity.Storage().Value()
		}
		return o.(*corev1.PersistentVolumeClaim).Spec.Resources.Requests.Storage().Value() //nolint:forcetypeassert // it is one of two kinds
	}
	for name, p := range map[string]volumePlan{"the claim": plan(pv, nil), "the volume": plan(nil, pvc)} {
		if len(p.create) != 1 || size(p.create[0]) != 100 {
			t.Errorf("%s is created again with another size than the other one: %+v", name, p.create)
		}
	}
}

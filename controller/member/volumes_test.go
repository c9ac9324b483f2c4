package member

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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

	r.Spec.Bytes = 8 << 30
	size := func(p volumePlan) int64 {
		t.Helper()
		if len(p.create) != 1 || len(p.delete) > 0 {
			t.Fatalf("%+v", p)
		}
		if pv, ok := p.create[0].(*corev1.PersistentVolume); ok {
			return pv.Spec.Capacity.Storage().Value()
		}
		return p.create[0].(*corev1.PersistentVolumeClaim).Spec.Resources.Requests.Storage().Value() //nolint:forcetypeassert // it is one of two kinds
	}
	pv.Spec.Capacity, pvc.Status.Capacity = storage(4<<30), storage(4<<30)
	if got := size(plan(pv, nil)); got != smallClaim {
		t.Errorf("the claim is created again with %d bytes", got)
	}
	if got := size(plan(nil, pvc)); got != 4<<30 {
		t.Errorf("the volume is created again with %d bytes, which is not the capacity of its claim", got)
	}
	pv.Spec.Capacity, pvc.Spec.Resources.Requests = storage(100), storage(100)
	if p := plan(pv, pvc); len(p.create)+len(p.delete)+len(p.pending) > 0 {
		t.Errorf("a pair of a release with a tiny model: %+v", p)
	}
	if p := plan(pv, nil); len(p.create) > 0 || len(p.delete) != 1 {
		t.Errorf("a volume that is too small for a new claim: %+v", p)
	}
}

// TestPendingClaimIsReminded: Kubernetes has seen the PVC before its PV.
func TestPendingClaimIsReminded(t *testing.T) {
	r, have := replicaOf(nil), newVolumes()
	pv, pvc := volumePair(r, "default")
	pv.OwnerReferences = []metav1.OwnerReference{{Name: r.Name, Controller: new(true)}}
	pvc.OwnerReferences, pvc.Status.Phase = pv.OwnerReferences, corev1.ClaimPending
	have.pvs[pv.Name], have.pvcs["default"] = pv, pvc
	expect := func(when string, want int) {
		t.Helper()
		if got := planVolumes(r, have, map[string]*metav1.PartialObjectMetadata{"default": {}}).remind; len(got) != want {
			t.Errorf("%s: %d claims are reminded, want %d", when, len(got), want)
		}
	}
	expect("before Kubernetes knows the PV", 0)
	pv.Status.Phase = corev1.VolumeAvailable
	expect("afterwards", 1)
	pvc.Annotations = map[string]string{remindedAnnotation: "true"}
	expect("a second time", 0)
}

// TestCacheGetsItsCommit: the PV of an earlier release is replaced, and its PVC stays.
func TestCacheGetsItsCommit(t *testing.T) {
	r, have := replicaOf(nil), newVolumes()
	r.Spec.HuggingFaceName = "o/m"
	pv, pvc := volumePair(r, "default")
	have.pvs[pv.Name], have.pvcs["default"] = pv, pvc
	r.Spec.Commit = strings.Repeat("a", 40)
	if p := planVolumes(r, have, map[string]*metav1.PartialObjectMetadata{"default": {}}); len(p.delete) != 1 || p.delete[0] != pv {
		t.Errorf("%+v", p)
	}
	if pv, _ = volumePair(r, "default"); isOtherCache(pv, r) || pv.Spec.CSI.VolumeAttributes["commit"] != r.Spec.Commit {
		t.Errorf("the new volume has %v", pv.Spec.CSI.VolumeAttributes)
	}
}

// TestReservedClaimName: no namespace can put its files behind the annotation of another namespace's Pods.
func TestReservedClaimName(t *testing.T) {
	r := replicaOf(nil)
	r.Spec.ClaimName = "use-qwen-0123456789abcdef"
	accepting := &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{ModelsLabel: "true"}}}
	own, other := namespaceProblem(r, "default", accepting), namespaceProblem(r, "other", accepting)
	if own != "" || !strings.Contains(other, "reserved") {
		t.Errorf("its own namespace: %q, another: %q", own, other)
	}
}

// TestNamespaceNotInCache: a namespace that has a claim exists, whatever the cache says.
func TestNamespaceNotInCache(t *testing.T) {
	r, have := replicaOf(nil), newVolumes()
	pv, pvc := volumePair(r, "default")
	have.pvs[pv.Name], have.pvcs["default"] = pv, pvc
	if p := planVolumes(r, have, nil); len(p.delete) > 0 {
		t.Error("the claim is deleted")
	}
	clear(have.pvcs)
	pv.Status.Phase = corev1.VolumeBound
	if p := planVolumes(r, have, nil); len(p.delete) > 0 {
		t.Error("a bound volume is deleted")
	}
	pv.Status.Phase = corev1.VolumeReleased
	if p := planVolumes(r, have, nil); len(p.delete) != 1 {
		t.Error("a released volume stays")
	}
}

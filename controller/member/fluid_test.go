package member

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
)

func TestDatasetName(t *testing.T) {
	seen := map[string]bool{}
	for _, claim := range []string{"qwen2.5-7b", "qwen2-5-7b", "7b", "1", "a" + strings.Repeat(".b", 31)} {
		r := &shoalv1alpha1.ModelReplica{Spec: shoalv1alpha1.ModelReplicaSpec{ClaimName: claim}}
		r.Name = "default." + claim
		name := datasetName(r)
		if problems := validation.IsDNS1035Label(name); len(problems) > 0 || len(name) > 40 || seen[name] {
			t.Errorf("%s: %s: %q", claim, name, problems)
		}
		seen[name] = true
	}
}

// fluidCluster applies plans to the objects of one ModelReplica, and does Fluid's part.
type fluidCluster struct {
	t        *testing.T
	replica  *shoalv1alpha1.ModelReplica
	existing volumes
	objects  *clusterObjects
}

func newFluidCluster(t *testing.T) *fluidCluster {
	r := &shoalv1alpha1.ModelReplica{Spec: shoalv1alpha1.ModelReplicaSpec{
		Volume: v1alpha1.VolumeFluid, ClaimName: "m", Namespaces: []v1alpha1.NamespaceName{"default"}, Reference: "example.com/m@sha256:1",
	}}
	r.Name = "default.m"
	return &fluidCluster{t, r, newVolumes(), &clusterObjects{
		namespaces: map[string]*metav1.PartialObjectMetadata{"default": {ObjectMeta: metav1.ObjectMeta{Name: "default"}}},
		fluid:      map[types.UID]*fluidObjects{"": newFluidObjects()},
	}}
}

// step checks what the next plan creates (+) and deletes (-), and applies it.
func (c *fluidCluster) step(want string) volumePlan {
	c.t.Helper()
	plan := planVolumes(c.replica, c.existing, c.objects.namespaces)
	plan.planFluid(c.replica, c.existing, c.objects, "shoal")
	var changes []string
	for _, o := range plan.create {
		changes = append(changes, "+"+c.store(o, true))
	}
	for _, o := range plan.delete {
		changes = append(changes, "-"+c.store(o, false))
	}
	if slices.Sort(changes); strings.Join(changes, " ") != want {
		c.t.Fatalf("got %q, want %q", changes, want)
	}
	return plan
}

func (c *fluidCluster) store(o client.Object, exists bool) (name string) {
	o.SetOwnerReferences([]metav1.OwnerReference{{Controller: new(true)}})
	fluid, group := c.objects.fluid[""], c.existing
	if o.GetLabels()[storeLabel] != "" {
		group, name = fluid.stores, "store"
	}
	switch o := o.(type) {
	case *corev1.PersistentVolume:
		setOrDelete(group.pvs, o.Name, o, exists)
		return name + "PV"
	case *corev1.PersistentVolumeClaim:
		o.Status.Phase = corev1.ClaimBound
		setOrDelete(group.pvcs, o.Namespace, o, exists)
		return name + "PVC"
	case *unstructured.Unstructured:
		if o.GetKind() == "ThinRuntime" {
			setOrDelete(fluid.runtimes, o.GetNamespace(), o, exists)
			break
		}
		o.Object["status"] = map[string]any{"phase": "Bound"}
		setOrDelete(fluid.datasets, o.GetNamespace(), o, exists)
		c.existing.ofFluid["default"] = &corev1.CSIPersistentVolumeSource{Driver: fluidDriver, VolumeAttributes: map[string]string{fluidNameAttribute: o.GetName()}}
	}
	return kindOf(o).Kind
}

func setOrDelete[T any](all map[string]T, key string, value T, exists bool) {
	if all[key] = value; !exists {
		delete(all, key)
	}
}

func (c *fluidCluster) create() {
	c.t.Helper()
	if plan := c.step("+Dataset +ThinRuntime +storePV +storePVC"); len(plan.fluidWaits) == 0 {
		c.t.Error("the status does not wait for Fluid")
	}
	c.step("+PV +PVC")
	if plan := c.step(""); len(plan.fluidWaits)+len(plan.pending)+len(plan.problems) > 0 {
		c.t.Errorf("not ready: %+v", plan)
	}
}

// TestFluidDeletion: what is behind a claim stays as long as the claim, even if a successor waits.
func TestFluidDeletion(t *testing.T) {
	c := newFluidCluster(t)
	c.create()
	c.replica.DeletionTimestamp, c.replica.Annotations = new(metav1.Now()), map[string]string{shoalv1alpha1.SuccessorAnnotation: "true"}
	c.existing.users["default"] = []string{"default/vllm"}
	if plan := c.step(""); len(plan.handOver) > 0 {
		t.Error("a successor gets a volume with the old files")
	}
	clear(c.existing.users)
	for _, want := range []string{"-PVC", "-PV", "-Dataset -ThinRuntime", "-storePVC", "-storePV", ""} {
		c.step(want)
	}
}

// TestChangeOfKind: a claim gets another driver only when no Pod uses it.
func TestChangeOfKind(t *testing.T) {
	c := newFluidCluster(t)
	c.create()
	c.replica.Spec.Volume = v1alpha1.VolumeCSI
	c.existing.users["default"] = []string{"default/vllm"}
	if plan := c.step(""); len(plan.problems) != 1 || !strings.Contains(plan.problems[0], "default/vllm") {
		t.Errorf("the problems are %q", plan.problems)
	}
	clear(c.existing.users)
	for _, want := range []string{"-PVC", "-PV", "+PV +PVC -Dataset -ThinRuntime", "-storePVC", "-storePV", ""} {
		c.step(want)
	}
}

func TestFluidNeedsPrivileges(t *testing.T) {
	c := newFluidCluster(t)
	c.objects.namespaces["default"].Labels = map[string]string{"pod-security.kubernetes.io/enforce": "baseline"}
	if plan := c.step("+Dataset +ThinRuntime +storePV +storePVC"); len(plan.problems) != 1 || !strings.Contains(plan.problems[0], "privileged") {
		t.Errorf("the problems are %q", plan.problems)
	}
}

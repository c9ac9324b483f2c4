package member

import (
	"context"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
)

// restore is an API server with a restored pair, in a namespace that accepts the model.
type restore struct {
	client.Reader
	replica   *shoalv1alpha1.ModelReplica
	pv        *corev1.PersistentVolume
	pvc       *corev1.PersistentVolumeClaim
	namespace metav1.PartialObjectMetadata
}

func (r *restore) Get(_ context.Context, key client.ObjectKey, _ client.Object, _ ...client.GetOption) error {
	if key.Name != r.pv.Name {
		return apierrors.NewNotFound(corev1.Resource("persistentvolumes"), key.Name)
	}
	return nil
}

func TestRestoredVolumes(t *testing.T) {
	const both, onlyVolume, neither = "adopt PV, adopt PVC", "adopt PV, create PVC", "create PV, create PVC"
	for name, c := range map[string]struct {
		change func(*restore)
		want   string
	}{
		"a pair":            {func(*restore) {}, both},
		"a released volume": {func(r *restore) { r.pv.Spec.ClaimRef.UID = "old" }, both},
		"only a volume":     {func(r *restore) { r.pvc.Name = "other" }, onlyVolume},
		"only a claim":      {func(r *restore) { r.pv.Name = "other" }, "adopt PVC, create PV"},
		"an earlier digest": {func(r *restore) { r.replica.Spec.Reference += "0" }, "adopt PVC, delete PV"},
		"an earlier Dataset": {func(r *restore) {
			r.replica.Spec.Volume, r.pv.Spec.CSI.Driver = v1alpha1.VolumeFluid, fluidDriver
		}, "delete PVC"},

		"a forged label":     {func(r *restore) { r.pvc.Spec.VolumeName = "data" }, onlyVolume},
		"an unbound claim":   {func(r *restore) { r.pvc.Spec.VolumeName = "" }, onlyVolume},
		"a writable claim":   {func(r *restore) { r.pvc.Spec.AccessModes[0] = corev1.ReadWriteOnce }, onlyVolume},
		"another owner":      {func(r *restore) { r.pvc.OwnerReferences = []metav1.OwnerReference{{}} }, onlyVolume},
		"another driver":     {func(r *restore) { r.pv.Spec.CSI.Driver = "disk.example.com" }, neither},
		"no driver":          {func(r *restore) { r.pv.Spec.CSI = nil }, neither},
		"another model":      {func(r *restore) { r.pv.Spec.CSI.VolumeAttributes["model"] = "a.b" }, neither},
		"for another claim":  {func(r *restore) { r.pv.Spec.ClaimRef.Namespace = "other" }, neither},
		"a person's volume":  {func(r *restore) { r.pv.Labels = nil }, neither},
		"a closed namespace": {func(r *restore) { r.namespace.Labels = nil }, ""},
		"an unwanted pair":   {func(r *restore) { r.replica.Spec.Namespaces = nil }, ""},
		"a deleted replica":  {func(r *restore) { r.replica.DeletionTimestamp = new(metav1.Now()) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r, own := &restore{replica: replicaOf(nil)}, newVolumes()
			r.replica.Spec.Namespaces = []v1alpha1.NamespaceName{"team"}
			r.namespace.Labels = map[string]string{ModelsLabel: "true"}
			r.pv, r.pvc = volumePair(r.replica, "team")
			c.change(r)
			o := &clusterObjects{
				replicas:   []shoalv1alpha1.ModelReplica{*r.replica},
				namespaces: map[string]*metav1.PartialObjectMetadata{"team": &r.namespace},
				volumes:    map[types.UID]volumes{r.replica.UID: own},
			}
			found := findOwnerless([]corev1.PersistentVolume{*r.pv}, []corev1.PersistentVolumeClaim{*r.pvc})
			if err := o.addRestored(t.Context(), r, found); err != nil {
				t.Fatal(err)
			}
			if got := stepsOf(planVolumes(r.replica, own, o.namespaces)); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func stepsOf(p volumePlan) string {
	short := map[string]string{"PersistentVolume": " PV", "PersistentVolumeClaim": " PVC"}
	var steps []string
	for verb, all := range map[string][]client.Object{"adopt": p.adopt, "create": p.create, "delete": p.delete} {
		for _, o := range all {
			steps = append(steps, verb+short[kindOf(o).Kind])
		}
	}
	slices.Sort(steps)
	return strings.Join(steps, ", ")
}

// TestFluidStaysOutOfBackups: a restored ModelReplica has another UID, and so another Dataset.
func TestFluidStaysOutOfBackups(t *testing.T) {
	c := newFluidCluster(t)
	behind := c.step("+Dataset +ThinRuntime +storePV +storePVC").create
	for _, o := range slices.Concat(behind, c.step("+PV +PVC").create) {
		if o.GetLabels()[kube.NoBackupLabel] != "true" {
			t.Errorf("backups have the %s", kindAndName(o))
		}
	}
}

func TestBackupsHaveOnlyTheClaim(t *testing.T) {
	pv, pvc := volumePair(replicaOf(nil), "default")
	if pv.Labels[kube.NoBackupLabel] != "true" || pvc.Labels[kube.NoBackupLabel] != "" {
		t.Errorf("the volume has the labels %v, and the claim %v", pv.Labels, pvc.Labels)
	}
}

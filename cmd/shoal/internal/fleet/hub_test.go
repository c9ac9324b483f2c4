package fleet

import (
	"errors"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
)

func TestDeliveries(t *testing.T) {
	md := func(name string, targets *v1alpha1.ClusterTargets, replicas ...string) *v1alpha1.ModelDistribution {
		d := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}}
		d.Spec.Targets.Clusters = targets
		for _, cluster := range replicas {
			d.Status.Clusters = append(d.Status.Clusters, v1alpha1.ClusterStatus{Name: cluster, Replica: "ns." + name})
		}
		return d
	}
	production := &metav1.LabelSelector{MatchLabels: map[string]string{"env": "production"}}
	test := &metav1.LabelSelector{MatchLabels: map[string]string{"env": "test"}}
	got := Deliveries(clusters.Cluster{Name: "beijing-1", Labels: map[string]string{"env": "production"}}, []*v1alpha1.ModelDistribution{
		md("all", &v1alpha1.ClusterTargets{AllClusters: true}, "beijing-1"),
		md("named", &v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{"a", "beijing-1"}}),
		md("selected", &v1alpha1.ClusterTargets{Selector: production}),
		md("leaving", &v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{"a"}}, "a", "beijing-1"),
		md("other-name", &v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{"a"}}, "a"),
		md("other-label", &v1alpha1.ClusterTargets{Selector: test}),
		md("registries-only", nil),
	})
	want := []Delivery{{"ns/all", "ns.all"}, {"ns/named", ""}, {"ns/selected", ""}, {"ns/leaving", "ns.leaving"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestStoreLostAnswer: if the answer of the hub is lost after it stored the Secret, the token in the Secret must stay
// valid.
func TestStoreLostAnswer(t *testing.T) {
	lost := errors.New("connection reset by peer")
	for name, c := range map[string]struct {
		stored, down bool // whether the hub has stored the Secret, and does not answer afterwards
		ok, unsure   bool
	}{
		"stored":     {stored: true, ok: true},
		"not stored": {},
		"hub away":   {stored: true, down: true, unsure: true},
	} {
		t.Run(name, func(t *testing.T) {
			meta := metav1.ObjectMeta{Namespace: "shoal-system", Name: "beijing-1", Labels: map[string]string{}}
			old := &corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{"kubeconfig": []byte("old")}}
			client := fake.NewClientset(old.DeepCopy())
			client.PrependReactor("update", "secrets", func(a clienttesting.Action) (bool, runtime.Object, error) {
				if c.stored {
					update := a.(clienttesting.UpdateAction)
					if err := client.Tracker().Update(update.GetResource(), update.GetObject(), update.GetNamespace()); err != nil {
						t.Error(err)
					}
				}
				return true, nil, lost
			})
			client.PrependReactor("get", "secrets", func(clienttesting.Action) (bool, runtime.Object, error) { return c.down, nil, lost })
			h := &Hub{client: client, namespace: "shoal-system"}
			err := h.storeSecret(t.Context(), old, &corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{"kubeconfig": []byte("new")}})
			if (err == nil) != c.ok || errors.Is(err, errUncertain) != c.unsure {
				t.Error(err)
			}
		})
	}
}

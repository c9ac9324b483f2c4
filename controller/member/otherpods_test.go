package member

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

func TestStatusHidesOtherPods(t *testing.T) {
	r := &shoalv1alpha1.ModelReplica{ObjectMeta: metav1.ObjectMeta{Name: "a.m"}}
	r.Spec.Namespaces = []v1alpha1.NamespaceName{"a", "b"}
	r.Status.Conditions = []metav1.Condition{{Message: "a/web-1, b/web-1, b/web-10, data/web-1, b/waits, b/missed, b/new"}}
	s := replicaState{
		replica: r, users: []string{"a/web-1", "b/web-1"}, stuck: []obstacle{{pods: []string{"b/web-10", "data/web-1"}}},
		region: &regionState{
			waitingPods: map[string][]string{r.Name: {"b/waits"}},
			advice:      adviceByModel{r.Name: {LastMissed: "b/missed", Prospect: scheduling.Prospect{Pod: "b/new"}}},
		},
	}
	s.hideOtherPods()
	const want = "a/web-1, (in b), (in b), (in another namespace), (in b), (in b), (in b)"
	if got := r.Status.Conditions[0].Message; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEventsHideOtherPods(t *testing.T) {
	r := replicaOf(&v1alpha1.PreloadConfig{})
	objects := &clusterObjects{
		replicas: []shoalv1alpha1.ModelReplica{*r},
		volumes:  map[types.UID]volumes{r.UID: {pvcs: map[string]*corev1.PersistentVolumeClaim{"b": {}}}},
	}
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: r.Spec.ClaimName}}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "q"},
		Spec:       corev1.PodSpec{NodeName: "n", Volumes: []corev1.Volume{{VolumeSource: claim}}},
	}
	cause := stuck.Cause{Reason: stuck.NoRoom, Message: "the Pods b/q, ns/p wait"}
	got := objects.waitEventsOf(pod, map[string][]obstacle{r.Name: {{cause, "n", []string{"b/q", "ns/p"}}}}, nil)
	if len(got) != 1 || got[0].message != "the Pods b/q, (in another namespace) wait" {
		t.Errorf("%+v", got)
	}
}

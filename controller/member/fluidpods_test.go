package member

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

func TestFluidObstacles(t *testing.T) {
	c, now := newFluidCluster(t), time.Now()
	c.create()
	c.objects.replicas, c.objects.volumes = []shoalv1alpha1.ModelReplica{*c.replica}, map[types.UID]volumes{"": c.existing}
	store := storeName(c.replica)
	pod := func(node, claim string, age time.Duration) corev1.Pod {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
		return corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "on-" + node, CreationTimestamp: metav1.NewTime(now.Add(-age))},
			Spec:       corev1.PodSpec{NodeName: node, Volumes: []corev1.Volume{{VolumeSource: source}}},
		}
	}
	c.objects.starting = []corev1.Pod{
		pod("bare", "m", time.Minute), pod("bare", "m", time.Hour), pod("early", "m", time.Second), pod("other", "x", time.Minute),
		pod("served", "m", time.Minute), pod("downloading", "m", time.Hour), pod("downloading", store, time.Hour),
	}
	served, ended := pod("served", store, time.Hour), pod("bare", store, time.Hour)
	ended.Status.Phase = corev1.PodFailed
	users := fake.NewClientBuilder().WithObjects(&served, &ended).
		WithIndex(&corev1.Pod{}, claimIndex, func(o client.Object) []string { return claimsOf(o.(*corev1.Pod)) }).Build()
	byModel := map[string][]obstacle{}
	if err := addFluidObstacles(t.Context(), byModel, c.objects, users, now); err != nil {
		t.Fatal(err)
	}
	got := byModel[c.replica.Name]
	if len(got) != 1 || got[0].node != "bare" || got[0].Reason != stuck.NoFluidPod || !strings.Contains(got[0].Message, "criticalFusePod=false") {
		t.Errorf("%+v", got)
	}
}

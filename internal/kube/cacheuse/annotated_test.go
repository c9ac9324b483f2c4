package cacheuse

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestAnnotatedPodKeepsItsCache: the folder of SHOAL_MODEL and the sidecar change nothing for a saved cache.
func TestAnnotatedPodKeepsItsCache(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{
		Volumes: []corev1.Volume{{Name: "own", EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		Containers: []corev1.Container{{
			Name: "c", Command: []string{"vllm", "serve", "a/b"}, VolumeMounts: []corev1.VolumeMount{{Name: "own", MountPath: "/cache"}},
		}},
	}}
	m := modeluse.Model{Kind: modeluse.HuggingFace, Name: "a/b", Online: true}
	if _, err := (modeluse.Admission{Endpoint: modeluse.Endpoint{Enabled: true}}).Inject(&pod.Spec, []modeluse.Model{m}); err != nil {
		t.Fatal(err)
	}
	engine := &pod.Spec.Containers[0]
	got := Models(pod, engine, func(string) (string, bool) { return "", true })
	if want := []string{"a/b", m.ClaimName() + "/models--a--b"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if err := freePath(&pod.Spec, engine, "/cache"); err != nil {
		t.Error(err)
	}
}

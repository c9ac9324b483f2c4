package podview

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestRunningPodKeepsAddedModels: the controller creates a deleted ModelDistribution again only for models that it sees.
func TestRunningPodKeepsAddedModels(t *testing.T) {
	pod := &corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodRunning}}
	pod.Annotations = map[string]string{modeluse.Annotation: "hf://a/b", modeluse.AddedAnnotation: "hf://c/d"}
	models, err := modeluse.OfPod(pod.Annotations)
	if err == nil {
		_, err = modeluse.Inject(&pod.Spec, models)
	}
	if err == nil {
		_, err = Trim(pod)
	}
	if kept, _ := modeluse.OfPod(pod.Annotations); err != nil || len(kept) != 2 {
		t.Errorf("the cache has %v: %v", kept, err)
	}
}

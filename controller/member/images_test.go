package member

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/tracker/wire"
)

const vllm = "docker.io/vllm/vllm-openai:latest"

func TestImagesOfPods(t *testing.T) {
	for name, c := range map[string]struct {
		change       func(*corev1.Pod)
		want, reason string
	}{
		"waits":        {func(*corev1.Pod) {}, vllm, reasonPrefetching},
		"twice":        {func(p *corev1.Pod) { p.Spec.InitContainers = p.Spec.Containers }, vllm, reasonPrefetching},
		"nvidia":       {func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("nvidia") }, vllm, reasonPrefetching},
		"kata":         {func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("kata") }, "", reasonNotPrefetched},
		"other driver": {func(p *corev1.Pod) { p.Spec.Volumes[0].CSI.Driver = "other" }, "", ""},
		"never":        {func(p *corev1.Pod) { p.Spec.Containers[0].ImagePullPolicy = corev1.PullNever }, "", ""},
		"wrong name":   {func(p *corev1.Pod) { p.Spec.Containers[0].Image = "a\nb" }, "", ""},
		"started":      {func(p *corev1.Pod) { p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app"}} }, "", ""},
	} {
		p := corev1.Pod{Spec: corev1.PodSpec{
			NodeName: "a", Containers: []corev1.Container{{Name: "app", Image: "vllm/vllm-openai"}},
			Volumes: []corev1.Volume{{VolumeSource: corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: Driver}}}},
		}}
		c.change(&p)
		p.Status.Phase = corev1.PodPending
		_, _ = podview.Trim(&p)
		o := &clusterObjects{starting: []corev1.Pod{p}}
		o.imageProgress = map[string][]wire.ImageProgress{"a": {{Reference: vllm, State: wire.ImageFetching}}}
		var r requestedImages
		r.update(o, time.Now())
		event := append(o.imageEventsOf(&p), waitEvent{message: "vllm/vllm-openai "})[0]
		if strings.Join(r.byNode["a"], " ") != c.want || event.reason != c.reason || !strings.HasPrefix(event.message, "vllm/vllm-openai ") {
			t.Errorf("%s: %v, %+v", name, r.byNode, event)
		}
	}
}

func TestStatusOfImages(t *testing.T) {
	one := []string{vllm}
	for name, c := range map[string]struct {
		counted  wire.ImagesStatus
		complete int32
		reason   string
	}{
		"all":          {wire.ImagesStatus{References: one, Complete: 2}, 2, ""},
		"some":         {wire.ImagesStatus{References: one, Complete: 1}, 1, "InProgress"},
		"failed":       {wire.ImagesStatus{References: one, Failed: wire.Reporters{Count: 1}}, 0, "ImagesFailed"},
		"other images": {wire.ImagesStatus{References: []string{"earlier"}, Complete: 2}, 0, "Waiting"},
		"old tracker":  {wire.ImagesStatus{}, 0, "Waiting"},
	} {
		s := replicaState{replica: &shoalv1alpha1.ModelReplica{}}
		s.replica.Spec.PreloadConfig = &v1alpha1.PreloadConfig{Images: []v1alpha1.ContainerImage{"vllm/vllm-openai"}}
		err := s.readImages(t.Context(), nil, "")
		complete, p := s.countImages(&wire.ModelStatus{Wanted: 2, Images: c.counted})
		if err != nil || complete != c.complete || p.reason != c.reason {
			t.Errorf("%s: %d, %+v, %v", name, complete, p, err)
		}
	}
}

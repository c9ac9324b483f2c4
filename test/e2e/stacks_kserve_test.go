package e2e

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// KServe's names for the folder that its server reads, and for the emptyDir behind it.
const (
	kserveFolder = "/mnt/models"
	kserveVolume = "kserve-provision-location"
)

// testKServe runs Pods that have the shape of KServe's. KServe's controller and webhook do not run.
func testKServe(t *testing.T, s stacks) {
	t.Run("HuggingFace", func(t *testing.T) {
		m := s.onHub("kserve")
		s.in(t).checkInferenceService("kserve-hub", m.address, m)
	})
	t.Run("Bucket", func(t *testing.T) {
		m := s.inBucket(privateBucket, "private")
		annotation := m.address + " secret=store endpoint=" + s.endpoint
		s.in(t).checkInferenceService("kserve-bucket", annotation, m)
	})
	t.Run("LLMWithoutDownloader", func(t *testing.T) { s.in(t).checkLLMWithoutDownloader() })
	t.Run("LLMWithAdapters", func(t *testing.T) { s.in(t).checkLLMWithAdapters() })
}

func (s stacks) checkInferenceService(app, annotation string, m stackModel) {
	pod := s.template(app, annotation, s.vllm("kserve-container", "vllm", "serve", kserveFolder))
	s.addDownloader(&pod.Spec, kserveFolder, m.address, kserveFolder)
	s.checkReplicas(pod, m)
}

// checkLLMWithoutDownloader: an LLMInferenceService with storageInitializer.enabled=false.
func (s stacks) checkLLMWithoutDownloader() {
	m := s.onHub("llm")
	s.checkReplicas(s.llmTemplate("llm", m.address+" path="+kserveFolder, ""), m)
}

// checkLLMWithAdapters: one downloader has a model and three adapters. The annotation lists the
// model and one adapter. The Pod downloads the others, which also shows that the test finds copies.
func (s stacks) checkLLMWithAdapters() {
	base, listed := s.onHub("base"), s.onHub("listed")
	fromHub, fromBucket := s.onHub("unlisted"), s.inBucket(publicBucket, "public")
	template := s.llmTemplate("adapters", base.address+" "+listed.address,
		"--lora-modules a=/mnt/lora/a b=/mnt/lora/b c=/mnt/lora/c")
	s.addDownloader(&template.Spec, "/mnt", base.address, kserveFolder, listed.address, "/mnt/lora/a",
		fromHub.address, "/mnt/lora/b", fromBucket.address, "/mnt/lora/c")

	pod := s.deploy(template, 1)[0]
	s.hasRead(pod, base, listed, fromHub, fromBucket)
	s.isWarned(pod, "does not list "+fromHub.address, "does not list "+fromBucket.address)
	s.wasSentOnce(base, 0)
	s.wasSentOnce(listed, 0)
	s.wasSentOnce(fromHub, 1)
	s.wasSentOnce(fromBucket, 1)
}

func (s stacks) checkReplicas(template corev1.PodTemplateSpec, m stackModel) {
	for _, pod := range s.deploy(template, 2) {
		s.hasRead(pod, m)
		s.isNotWarned(pod)
	}
	s.wasSentOnce(m, 0)
}

// llmTemplate returns the Pod of an LLMInferenceService. A script starts its server, and an
// emptyDir is its cache.
func (s stacks) llmTemplate(app, annotation, flags string) corev1.PodTemplateSpec {
	script := "exec vllm serve " + kserveFolder + " --served-model-name tiny " + flags
	c := s.vllm("main", "/bin/bash", "-c", script)
	c.Env = append(c.Env, corev1.EnvVar{Name: "HF_HUB_CACHE", Value: "/models"})
	cache := corev1.VolumeMount{Name: "model-cache", MountPath: "/models"}
	c.VolumeMounts = append(c.VolumeMounts, cache)
	pod := s.template(app, annotation, c)
	pod.Spec.Volumes = append(pod.Spec.Volumes, scratchVolume(cache.Name))
	return pod
}

// addDownloader changes a Pod as KServe does. The folders in args are at or below shared.
func (s stacks) addDownloader(pod *corev1.PodSpec, shared string, args ...string) {
	mount := corev1.VolumeMount{Name: kserveVolume, MountPath: shared}
	downloader := s.container("storage-initializer", stackDownloaderImage)
	downloader.Args, downloader.VolumeMounts = args, append(downloader.VolumeMounts, mount)
	pod.InitContainers = append(pod.InitContainers, downloader)

	mount.ReadOnly = true
	pod.Containers[0].VolumeMounts = append(pod.Containers[0].VolumeMounts, mount)
	pod.Volumes = append(pod.Volumes, scratchVolume(kserveVolume))
}

// deploy creates a Deployment, and returns its Pods when they are ready.
func (s stacks) deploy(template corev1.PodTemplateSpec, replicas int) []*corev1.Pod {
	s.t.Helper()
	app := template.Labels["app"]
	w := s.followPods(app)
	_, err := s.client.AppsV1().Deployments("default").Create(within(s.t), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: app},
		Spec: appsv1.DeploymentSpec{
			Replicas: new(int32(replicas)), Template: template,
			Selector: &metav1.LabelSelector{MatchLabels: template.Labels},
		},
	}, metav1.CreateOptions{})
	must(s.t, err)
	pods := w.awaitPods(replicas, ready)
	w.areTheFirst(pods)
	return pods
}

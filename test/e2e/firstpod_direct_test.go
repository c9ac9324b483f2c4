package e2e

import (
	"fmt"
	"os"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// This file has the rivals in BenchmarkFirstPod: Pods that download a model by themselves.

// downloader gives a Pod an init container that downloads a model to /model.
type downloader func(pod *corev1.Pod, hub, model string, files []string)

func (r *race) withAria2(pod *corev1.Pod, hub, model string, files []string) {
	c := &pod.Spec.InitContainers[0]
	c.Name = "aria2"
	c.Command = []string{"/bin/aria2c", "--dir=/model", "--input-file=/list/urls", "--file-allocation=none"}
	c.Args = []string{fmt.Sprint("--max-concurrent-downloads=", r.downloads)}
	var list strings.Builder
	for _, file := range files {
		fmt.Fprintf(&list, "%s/%s/resolve/main/%s\n out=%[3]s\n", hub, model, file)
	}
	pod.Annotations = map[string]string{"urls": list.String()}
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "list", MountPath: "/list"})
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "list", VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{
		Items: []corev1.DownwardAPIVolumeFile{{Path: "urls", FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.annotations['urls']"}}},
	}}})
}

func withHubClient(pod *corev1.Pod, hub, model string, _ []string) {
	c, library := &pod.Spec.InitContainers[0], os.Getenv("SHOAL_HUB_LIBRARY")
	c.Name, c.Env = "huggingface-hub", []corev1.EnvVar{{Name: "HF_ENDPOINT", Value: hub}, {Name: "HF_HOME", Value: "/model/home"}}
	c.Command = []string{library + "/bin/python", "-c", "import sys, huggingface_hub as h; h.snapshot_download(sys.argv[1], local_dir='/model/files')", model}
	for k, dir := range []string{library, "/lib", "/lib64"} {
		name := fmt.Sprint("node-", k)
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: dir, ReadOnly: true})
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}}})
	}
}

// directPod returns a timer that first downloads the newest model by itself.
func (r *race) directPod(with downloader, model string, files []string) *corev1.Pod {
	pod := timer(fmt.Sprint("direct-", r.models), "", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
	pod.Spec.InitContainers = []corev1.Container{{Image: raceImage, VolumeMounts: []corev1.VolumeMount{{Name: "model", MountPath: "/model"}}}}
	with(pod, r.hub.HuggingFace, model, files)
	return pod
}

// download returns after how many seconds the Pods run that download a model by themselves.
func (r *race) download(i *installation, with downloader) float64 {
	model, files := r.newModel(r.shards)
	pod := r.directPod(with, model, files)
	applied := time.Now()
	began := r.startPods(i, pod)
	if r.b.Failed() {
		r.b.Fatal(i.run("kubectl", "logs", pod.Name, "--container", pod.Spec.InitContainers[0].Name, "--tail=40"))
	}
	if copies := r.fromSource(files); copies < float64(r.pods) {
		r.b.Fatalf("the Pods have downloaded %.2f copies", copies)
	}
	i.run("kubectl", "delete", "pods", "--selector=app="+pod.Name)
	seconds := began.Sub(applied).Seconds()
	r.b.Logf("%s: the Pod runs after %.1f s", pod.Spec.InitContainers[0].Name, seconds)
	return seconds
}

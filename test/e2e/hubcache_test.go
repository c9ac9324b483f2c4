package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// findByName prints the sha256 of the files that huggingface_hub finds for a name, and where they are.
const findByName = `
import hashlib, os, sys
from huggingface_hub import hf_hub_download, snapshot_download
folder = snapshot_download(sys.argv[1])
for name in os.listdir(folder):
    with open(hf_hub_download(sys.argv[1], name), "rb") as file:
        print(hashlib.sha256(file.read()).hexdigest(), name)
`

// TestHuggingFaceCache lets the real clients of hubs find a model by its name, offline, in what a Pod has mounted.
func TestHuggingFaceCache(t *testing.T) {
	overlap(t)
	if os.Getenv("SHOAL_HUB_LIBRARY") == "" {
		t.Skip("SHOAL_HUB_LIBRARY is not set: run make e2e-full")
	}
	p := newPlatform(t, platformConfig{nodes: 1})
	n := p.cluster.Nodes[0]
	must(t, n.Trust(within(t), p.models))
	p.install(p.values(nil))
	p.createSecrets()
	p.applyModel(sampleName, "v1", "huggingFaceName: Qwen/Qwen3-8B")
	p.applyModel("as-image", "v1", "volume: ImageVolume")
	p.await("Ready", sampleName)
	p.await("Ready", "as-image")

	clients := newHubClients(p)
	clients.checkRevisions()
	clients.checkHandover()

	find := func(pod *corev1.Pod) {
		t.Helper()
		clients.runPython(pod, findByName, "Qwen/Qwen3-8B")
		p.sample.reads(t, p.client, pod)
	}
	server := reader("server", "", claim(sampleName))
	server.Spec.Containers[0].Args = []string{"serve"}
	server = run(t, p.client, server, false)
	find(reader("by-claim", "", claim(sampleName)))
	script := fmt.Sprintf("stat --format=%%d:%%i /var/lib/kubelet/pods/%s/volumes/*csi/*/mount/*/snapshots/*/config.json /var/lib/shoal/models/by-name/*%s/config.json", server.UID, sampleName)
	if inodes := strings.Fields(p.run(n.Inside("/bin/sh", "-ec", script)...)); len(inodes) != 2 || inodes[0] != inodes[1] {
		t.Errorf("the Pod and the node have the inodes %q", inodes)
	}

	// Other kinds of volumes get the layout from the Pod, as examples/hub-cache.yaml shows.
	pod := reader("by-image", "", imageOf(p.replica("as-image", ".spec.reference"), ""))
	pod.Spec.ImagePullSecrets, pod.Annotations = []corev1.LocalObjectReference{{Name: "login"}}, map[string]string{"revision": "local"}
	pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{
		{Name: "model", MountPath: "/model/models--Qwen--Qwen3-8B/snapshots/local"}, {Name: "refs", MountPath: "/model/models--Qwen--Qwen3-8B/refs"},
	}
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "refs", VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{
		Items: []corev1.DownwardAPIVolumeFile{{Path: "main", FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.annotations['revision']"}}},
	}}})
	find(pod)

	// A new peer finds the mounted volume, and unmounts it later.
	p.run("kubectl", "--namespace", shoalNS, "rollout", "restart", "daemonset/shoal-peer")
	p.run("kubectl", "--namespace", shoalNS, "rollout", "status", "daemonset/shoal-peer", "--timeout=2m")
	if found := p.run("kubectl", "exec", server.Name, "--", "/testapp", "digests", "/model/models--Qwen--Qwen3-8B/snapshots"); !strings.Contains(found, fmt.Sprintf("%x", sha256.Sum256(p.sample.files["config.json"]))) {
		t.Errorf("after the restart, the Pod reads:\n%s", found)
	}
	p.deleteReaders()
	p.installation.await(func() error {
		if left := p.run(n.Inside("/bin/ls", "/var/lib/shoal/models/by-name/.caches")...); left != "" {
			return fmt.Errorf("caches without a Pod: %s", left)
		}
		return nil
	})
	p.helmUninstall()
}

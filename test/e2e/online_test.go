package e2e

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

const onlineSource = "hf://Acme/Tiny online=true weights=one"

// loadOneFile loads the index of a model as vLLM does.
const loadOneFile = `
from huggingface_hub import hf_hub_download
print("file", hf_hub_download("Acme/Tiny", "config.json"))
`

// loadOnline uses a listed model in all usual ways, logs in, and loads a gated model that is not listed.
const loadOnline = loadOneFile + `
import hashlib, os, pathlib, sys
import huggingface_hub as hf
from huggingface_hub.errors import EntryNotFoundError, GatedRepoError
def show(name, folder):
    for path in pathlib.Path(folder).iterdir():
        print(name, path.parent.name, path.name, hashlib.sha256(path.read_bytes()).hexdigest())
show("listed", hf.snapshot_download("Acme/Tiny"))
print("info", hf.model_info("Acme/Tiny").sha, hf.list_repo_refs("Acme/Tiny").branches[0].target_commit)
print("list", *sorted(hf.list_repo_files("Acme/Tiny")), hf.HfFileSystem().info("Acme/Tiny/config.json")["size"])
try:
    hf.hf_hub_download("Acme/Tiny", "original/consolidated.00.pth")
except EntryNotFoundError as e:
    print("missing", e)
try:
    hf.hf_hub_download("Acme/Gated", "gated.safetensors")
except GatedRepoError:
    print("gated without a login")
hf.login(sys.argv[1])
show("gated", hf.snapshot_download("Acme/Gated"))
print("stored", *sorted(p.parents[1].name for p in pathlib.Path("/shoal").glob("*/*/blobs/*") if p.stat().st_size > 100_000))
`

// TestOnlineAfterMovedBranch: with the real huggingface_hub, an online Pod loads its pinned commit
// after the branch has moved, and still reaches the hub.
func TestOnlineAfterMovedBranch(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 1)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	pinned := map[string][]byte{"config.json": []byte("{}"), "README.md": []byte("first"), "model.safetensors": safetensors("tiny", 1<<20)}
	onHub, gated := maps.Clone(pinned), map[string][]byte{"gated.safetensors": safetensors("gated", 1<<20)}
	onHub["original/consolidated.00.pth"] = safetensors("original", 1<<20)
	commit, ofGated := u.hub.Commit("Acme/Tiny", onHub), u.hub.Commit("Acme/Gated", gated)
	u.hub.Restrict("Acme/Gated", modelhubtest.Gated)
	u.install(map[string]any{"byName": map[string]any{"huggingFaceEndpoint": u.hub.HuggingFace, "onlineEndpoint": map[string]any{"enabled": false}}})
	u.awaitAdmission()
	libraries := map[string]string{"earlier": os.Getenv("SHOAL_EARLIER_HUB_LIBRARY"), "present": os.Getenv("SHOAL_HUB_LIBRARY")}

	// Without the sidecar, all clients work as long as the branch stays.
	for name, library := range libraries {
		pod := u.onlinePod("plain-"+name, library, loadOneFile)
		u.expect(logs(t, u.client, run(t, u.client, pod, true)), "/snapshots/"+commit+"/config.json")
		hears(t, u.client, pod, "original/consolidated.00.pth", "weights=all")
	}
	sent := u.hub.Sent("model.safetensors")

	u.upgrade(map[string]any{"byName": map[string]any{"onlineEndpoint": map[string]any{"enabled": true}}})
	u.await(func() error {
		if pod, err := u.tryPod(annotated("default", "probe", onlineSource)); err != nil || len(pod.Spec.InitContainers) != 1 {
			return fmt.Errorf("admission adds no sidecar: %w", err)
		}
		return nil
	})
	onHub["README.md"] = []byte("edited")
	u.hub.Commit("Acme/Tiny", onHub)

	for name, library := range libraries {
		pod := u.onlinePod(name, library, loadOnline, modelhubtest.Token)
		if name == "earlier" { // a proxy that has no address, and is needed only for other hosts
			host := strings.TrimPrefix(u.hub.HuggingFace[:strings.LastIndex(u.hub.HuggingFace, ":")], "http://")
			pod.Spec.Containers[0].Env = append(pod.Spec.Containers[0].Env,
				corev1.EnvVar{Name: "HTTP_PROXY", Value: "http://127.0.0.1:1"}, corev1.EnvVar{Name: "NO_PROXY", Value: host})
		} else { // the kubelet leaves references in NO_PROXY
			u.run("kubectl", "create", "configmap", "settings", "--from-literal=A=b")
			from := &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "settings"}}
			pod.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: from}}
		}
		pod = run(t, u.client, pod, true)
		out := u.run("kubectl", "logs", pod.Name)
		for file, content := range pinned {
			u.expect(out, fmt.Sprintf("listed %s %s %x\n", commit, file, sha256.Sum256(content)))
		}
		u.expect(out, "/snapshots/"+commit+"/config.json", "info "+commit+" "+commit, "list README.md config.json model.safetensors 2\n",
			"has left it out", "gated without a login", "stored models--Acme--Gated\n",
			fmt.Sprintf("gated %s gated.safetensors %x\n", ofGated, sha256.Sum256(gated["gated.safetensors"])))
		if log := u.run("kubectl", "logs", pod.Name, "--container=shoal-huggingface-7090"); strings.Contains(log, modelhubtest.Token) {
			t.Errorf("the sidecar has logged the token:\n%s", log)
		}
	}
	if again := u.hub.Sent("model.safetensors") - sent; again != 0 {
		t.Errorf("the hub has sent %d bytes of the weights again", again)
	}
	u.checkStrictJob()
}

// onlinePod runs a script without root. Python comes from the node, with its libraries.
func (u firstUser) onlinePod(name, library, script string, args ...string) *corev1.Pod {
	pod := annotated("default", name, onlineSource)
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(1000))}
	c := &pod.Spec.Containers[0]
	c.Command, c.Args = []string{filepath.Join(library, "bin/python"), "-c", script}, args
	c.Env = []corev1.EnvVar{{Name: "HOME", Value: "/tmp"}, {Name: "HF_ENDPOINT", Value: u.hub.HuggingFace}}
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "home", MountPath: "/tmp"})
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "home", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}})
	for i, dir := range []string{library, "/lib", "/lib64"} {
		name, source := fmt.Sprint("node-", i), corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}}
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: dir, ReadOnly: true})
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	return pod
}

// checkStrictJob: a Job with the sidecar meets the standard restricted, stays Guaranteed, and ends.
func (u firstUser) checkStrictJob() {
	u.run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
	pod := annotated("default", "strict", onlineSource)
	c := &pod.Spec.Containers[0]
	c.Resources.Limits = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("200m"), corev1.ResourceMemory: resource.MustParse("64Mi")}
	c.SecurityContext = &corev1.SecurityContext{
		RunAsUser: new(int64(1000)), RunAsNonRoot: new(true), AllowPrivilegeEscalation: new(false),
		Capabilities:   &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
		SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
	}
	u.await(func() error {
		if _, err := u.tryPod(annotated("default", "lax", onlineSource)); !strings.Contains(fmt.Sprint(err), "violates PodSecurity") {
			return fmt.Errorf("the standard is not enforced yet: %w", err)
		}
		return nil
	})
	job := &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Name: pod.Name},
		Spec:       batchv1.JobSpec{Template: corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}},
	}
	_, err := u.client.BatchV1().Jobs("default").Create(within(u.t), job, metav1.CreateOptions{})
	must(u.t, err)
	u.run("kubectl", "wait", "--for=condition=Complete", "job/"+job.Name, "--timeout=3m")
	const fields = "--output=jsonpath={..status.qosClass} {..initContainerStatuses[0].name} {..initContainerStatuses[0].restartCount}"
	u.expect(u.run("kubectl", "get", "pods", "--selector=job-name="+job.Name, fields), "Guaranteed shoal-huggingface-7090 0")
	const times = "--output=jsonpath={..initContainerStatuses[0].state.*.startedAt} {..containerStatuses[0].state.*.startedAt}"
	u.t.Log("sidecar and container have started at", u.run("kubectl", "get", "pods", "--selector=job-name="+job.Name, times))
}

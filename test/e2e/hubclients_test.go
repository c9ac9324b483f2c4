package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// findRevisions prints the sha256 of the files that a client finds for each argument CLIENT:NAME@REVISION.
const findRevisions = `
import hashlib, pathlib, sys
import huggingface_hub as hf, modelscope as ms
for arg in sys.argv[1:]:
    name, revision = arg[3:].split("@")
    snapshot, download, options = hf.snapshot_download, hf.hf_hub_download, {}
    if arg.startswith("ms:"):
        snapshot, download, options = ms.snapshot_download, ms.model_file_download, {"local_files_only": True}
    if revision:
        options["revision"] = revision
    folder = pathlib.Path(snapshot(name, **options))
    for path in folder.rglob("[!.]*.*"):
        file = str(path.relative_to(folder))
        print(hashlib.sha256(pathlib.Path(download(name, file, **options)).read_bytes()).hexdigest(), arg, file)
`

// hubClients runs the real clients of model hubs on claims whose source is a hub.
type hubClients struct {
	*platform
	hub *modelhubtest.Server
}

func newHubClients(p *platform) hubClients {
	hub := modelhubtest.Start(modelhubtest.Config{Listen: func() net.Listener { return new(sample).listen(p.t) }})
	p.t.Cleanup(hub.Close)
	return hubClients{p, hub}
}

// distribute commits files under a revision, and applies a ModelDistribution for it. source is huggingFace or modelScope.
func (h hubClients) distribute(name, source, model, revision string, files map[string][]byte) (commit string) {
	h.t.Helper()
	commit = h.hub.Commit(model, files)
	h.hub.Tag(model, revision, commit)
	endpoint := map[string]string{"huggingFace": h.hub.HuggingFace, "modelScope": h.hub.ModelScope}[source]
	h.apply(fmt.Sprintf(`apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata: {name: %[1]s}
spec:
  modelName: %[1]s
  modelVersion: v%[2]s
  modelSource:
    %[3]s: {model: %[4]s, revision: %[5]s, endpoint: %[6]q}
  targets:
    registries:
    - {host: %[7]q, namespace: hub, secret: login, pullSecret: login, options: {type: Generic}}
    clusters: {allClusters: true, %[3]sName: %[4]s}
`, name, commit[:8], source, model, revision, endpoint, h.models.Host))
	return commit
}

// asClient lets a Pod run without root, with its cache at /model.
func (h hubClients) asClient(pod *corev1.Pod) {
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(1000))}
	pod.Spec.Containers[0].Env = []corev1.EnvVar{
		{Name: "HOME", Value: "/"},
		{Name: "HF_HUB_CACHE", Value: "/model"},
		{Name: "HF_HUB_OFFLINE", Value: "1"},
		{Name: "HF_ENDPOINT", Value: h.hub.HuggingFace},
		{Name: "LLAMA_CACHE", Value: "/model"},
		{Name: "MODELSCOPE_CACHE", Value: "/model"},
		{Name: "MODELSCOPE_HUB_FILE_LOCK", Value: "false"},
		{Name: "MODELSCOPE_DOMAIN", Value: strings.TrimPrefix(h.hub.ModelScope, "http://")},
	}
}

// runPython makes a Pod run a script. Python is no part of the image: it comes from the node, with its libraries.
func (h hubClients) runPython(pod *corev1.Pod, script string, args ...string) {
	h.asClient(pod)
	library, c := os.Getenv("SHOAL_HUB_LIBRARY"), &pod.Spec.Containers[0]
	c.Command, c.Args = []string{filepath.Join(library, "bin/python"), "-c", script}, args
	for i, dir := range []string{library, "/lib", "/lib64"} {
		name, source := fmt.Sprint("node-", i), corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}}
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: dir, ReadOnly: true})
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
}

// finds checks the files for each argument of findRevisions.
func (h hubClients) finds(pod *corev1.Pod, models map[string]*sample) {
	h.t.Helper()
	var args []string
	want := &sample{files: map[string][]byte{}}
	for arg, m := range models {
		args = append(args, arg)
		for file, content := range m.files {
			want.files[arg+" "+file] = content
		}
	}
	h.runPython(pod, findRevisions, args...)
	want.reads(h.t, h.client, pod)
}

// mountSubPaths adds folders of a claim to the cache at /model.
func mountSubPaths(pod *corev1.Pod, name string, folders []string) {
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: claim(name)})
	c := &pod.Spec.Containers[0]
	for _, f := range folders {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: "/model/" + f, SubPath: f, ReadOnly: true})
	}
}

// checkRevisions: one Pod finds three models by name, branch, tag and commit, and llama.cpp answers.
func (h hubClients) checkRevisions() {
	t := h.t
	branch, scope := newModel("branch", 1<<20), newModel("scope", 1<<20)
	branch.files["more/词 表.txt"], scope.files["more/词 表.txt"] = []byte("a"), []byte("b")
	tiny := &sample{files: map[string][]byte{"tiny.gguf": tinyLlama()}}
	commit := h.distribute("branch", "huggingFace", "o/branch", "refs/pr/1", branch.files)
	h.distribute("tiny", "huggingFace", "o/tiny", "v1.0", tiny.files)
	scopeCommit := h.distribute("scope", "modelScope", "o/scope-0.5", "v2", scope.files)
	for _, name := range []string{"branch", "tiny", "scope"} {
		h.await("Ready", name)
	}
	before := fmt.Sprint(h.hub.Requests())

	pod := appPod("three-models", readerImage, "", "digests")
	mountSubPaths(pod, "branch", clientcache.HuggingFace.Folders("o/branch"))
	mountSubPaths(pod, "tiny", clientcache.HuggingFace.Folders("o/tiny"))
	mountSubPaths(pod, "scope", clientcache.ModelScope.Folders("o/scope-0.5"))
	h.finds(pod, map[string]*sample{
		"hf:o/branch@": branch, "hf:o/branch@refs/pr/1": branch, "hf:o/branch@" + commit: branch, "hf:o/tiny@v1.0": tiny,
		"ms:o/scope-0.5@": scope, "ms:o/scope-0.5@v2": scope, "ms:o/scope-0.5@" + scopeCommit: scope,
	})

	llama := llamaFolder(t)
	pod = llamaPod(importLibC(t, llama, h.cluster.Nodes[0]), llama)
	h.asClient(pod)
	c := &pod.Spec.Containers[0]
	c.Args[1] = strings.Replace(c.Args[1], "-m /model/tiny.gguf", "-hf o/tiny", 1)
	c.VolumeMounts[0].MountPath, c.VolumeMounts[0].SubPath = "/model/models--o--tiny", "models--o--tiny"
	run(t, h.client, pod, true)
	if got := logs(t, h.client, pod); !sixteenWords.MatchString(got) {
		t.Errorf("llama.cpp generated %q\n%s", got, describe(h.client, pod))
	}
	if after := fmt.Sprint(h.hub.Requests()); after != before {
		t.Errorf("the clients have asked the hub: %s, and before them %s", after, before)
	}
}

// checkHandover: a claim that a Pod uses changes to another commit, and a new Pod gets that one.
func (h hubClients) checkHandover() {
	old := appPod("old-version", readerImage, "", "serve")
	mountSubPaths(old, "branch", clientcache.HuggingFace.Folders("o/branch"))
	run(h.t, h.client, old, false)
	read := func() string {
		return h.run("kubectl", "exec", old.Name, "--", "/testapp", "digests", "/model/models--o--branch/files/")
	}
	before, next := read(), newModel("next", 1<<20)
	h.run("kubectl", "delete", "modeldistribution", "branch")
	commit := h.distribute("branch", "huggingFace", "o/branch", "release/2", next.files)
	h.await("Ready", "branch")
	h.finds(reader("new-version", "", claim("branch")), map[string]*sample{"hf:o/branch@" + commit: next, "hf:o/branch@release/2": next})
	if after := read(); after != before || !strings.Contains(after, "config.json") {
		h.t.Errorf("the running Pod has read\n%s\nand now reads\n%s", before, after)
	}
}

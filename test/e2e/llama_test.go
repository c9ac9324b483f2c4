package e2e

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestLlama: llama.cpp, in a Pod without root, generates the same tokens from a claim as from the
// original file. shoal push reads that file from a Hugging Face cache, and the hub copies the image
// to a second registry. Neither registry takes chunks.
//
// The Pod mounts the folder of llama.cpp, which must lie outside the folders that each node has for itself.
func TestLlama(t *testing.T) {
	llama := llamaFolder(t)
	cached, original := writeHubCache(t, "tiny.gguf", tinyLlama())
	want := generate(t, llama, original)

	w := newWorld(t)
	services := &sample{reach: map[string]string{}}
	source, target := registryWithoutChunks(t, services), registryWithoutChunks(t, services)
	shoal := shoalProgram(t)
	command(t, shoal, "push", cached, source+"/uploads/tiny:v1", "--plain-http", "--state", t.TempDir())

	c, client := addCluster(t, w, "one", 1)
	i := newInstallation(t, c, client)
	i.prepare()
	upstreams := []map[string]string{{"name": target, "address": "http://" + target}}
	i.install(map[string]any{"mirror": map[string]any{"upstreams": upstreams}})
	file := filepath.Join(t.TempDir(), "tiny.yaml")
	must(t, os.WriteFile(file, fmt.Appendf(nil, llamaDistribution, source, target), 0o600))
	i.run(shoal, "apply", "--file", file, "--wait", "--timeout", patience.String())

	pod := llamaPod(importLibC(t, llama, c.Nodes[0]), llama)
	if ended := run(t, client, pod, true); ended.Status.Phase != corev1.PodSucceeded {
		t.Fatalf("the Pod ended as %s\n%s", ended.Status.Phase, describe(client, pod))
	}
	if got := logs(t, client, pod); sixteenWords.FindString(got) != want {
		t.Fatalf("the Pod generated %q, want %q", got, want)
	}
	t.Logf("both generated%s", want)
}

const llamaDistribution = `
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata: {name: tiny}
spec:
  modelName: tiny
  modelVersion: v1
  modelSource:
    image: {reference: "%s/uploads/tiny:v1", insecure: true}
  targets:
    registries: [{host: "%s", namespace: models, insecure: true, options: {type: Generic}}]
    clusters: {allClusters: true}
`

// TestLlamaFiles: the files that llama.cpp's tools write are pushed without a warning, and are
// refused once they are cut.
func TestLlamaFiles(t *testing.T) {
	llama, shoal := llamaFolder(t), shoalProgram(t)
	original := filepath.Join(t.TempDir(), "tiny.gguf")
	must(t, os.WriteFile(original, tinyLlama(), 0o600))
	image := runRegistry(t, registryserver.Config{Dir: t.TempDir()}).Addr().String() + "/tiny:v1"

	for kind := range strings.FieldsSeq(
		"F16 BF16 Q4_0 Q4_1 Q5_0 Q5_1 Q8_0 Q2_K Q3_K Q4_K Q5_K Q6_K IQ3_S IQ4_NL IQ4_XS TQ1_0 TQ2_0") {
		t.Run(kind, func(t *testing.T) {
			dir := t.TempDir()
			// With --pure, the last tensor has this type too, and decides where the file ends.
			command(t, llama+"/bin/llama-quantize", "--pure", original, dir+"/tiny.gguf", kind)
			pushesOnlyWhole(t, shoal, dir+"/tiny.gguf", image)
		})
	}
	t.Run("split", func(t *testing.T) {
		dir := t.TempDir()
		command(t, llama+"/bin/llama-gguf-split", "--split-max-tensors", "30", "--no-tensor-first-split",
			original, dir+"/tiny")
		pushesOnlyWhole(t, shoal, dir+"/tiny-00003-of-00004.gguf", image)
	})
}

// pushesOnlyWhole pushes the folder of a file, and then again with less and less of the file.
func pushesOnlyWhole(t *testing.T, shoal, file, image string) {
	t.Helper()
	push := func() (string, error) {
		cmd := exec.CommandContext(within(t), shoal, "push", filepath.Dir(file), image, "--state", t.TempDir())
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := push(); err != nil || strings.Contains(strings.ToLower(out), "warning") {
		t.Fatalf("the whole file: %v\n%s", err, out)
	}
	info, err := os.Stat(file)
	must(t, err)
	for _, size := range []int64{info.Size() - 1, info.Size() / 3} {
		must(t, os.Truncate(file, size))
		if out, err := push(); err == nil || !containsAll(out, []string{info.Name(), "--allow-incomplete"}) {
			t.Errorf("%d of %d bytes: %v\n%s", size, info.Size(), err, out)
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// llamaFolder returns where llama.cpp is installed.
func llamaFolder(t *testing.T) string {
	t.Helper()
	if !full {
		t.Skip("run make e2e-full")
	}
	dir := os.Getenv("SHOAL_LLAMA")
	if dir == "" {
		t.Fatal("SHOAL_LLAMA is not set: run make e2e-full")
	}
	return dir
}

// llamaFlags make llama-completion choose the most likely tokens. They ask for more than sixteenWords
// needs, because on a busy machine it can exit before it has printed the last one.
const llamaFlags = "-p hi -n 64 --temp 0 -t 1 -no-cnv --offline --device none"

var sixteenWords = regexp.MustCompile(`( w[0-9]+){16}`)

// generate runs llama.cpp on this machine.
func generate(t *testing.T, llama, file string, flags ...string) string {
	t.Helper()
	args := append(strings.Fields(llamaFlags), "-m", file)
	cmd := exec.CommandContext(within(t), llama+"/bin/llama-completion", append(args, flags...)...)
	var log strings.Builder
	cmd.Stderr = &log
	out, err := cmd.Output()
	if err != nil || !sixteenWords.Match(out) {
		t.Fatalf("llama.cpp generated %q: %v\n%s", out, err, &log)
	}
	return string(sixteenWords.Find(out))
}

// writeHubCache stores a file as huggingface_hub 1.32 does (huggingface/huggingface_hub#4498): the
// snapshot links to a blob of the model, which links to a store that all models share.
func writeHubCache(t *testing.T, name string, content []byte) (model, file string) {
	t.Helper()
	const folder = "models--Acme--Tiny/"
	hub, commit := t.TempDir(), strings.Repeat("a", 40)
	blob := fmt.Sprintf("blobs/%x", sha256.Sum256(content))
	shared := "blobs/cc/" + strings.Repeat("c", 64) // this name is not the file's sha256
	place := func(name string) string {
		name = filepath.Join(hub, name)
		must(t, os.MkdirAll(filepath.Dir(name), 0o700))
		return name
	}
	must(t, os.WriteFile(place(shared), content, 0o600))
	must(t, os.WriteFile(place(shared+".refs"), []byte(folder+blob+"\n"), 0o600))
	must(t, os.WriteFile(place("blobs/.huggingface-shared-blobs"), []byte("1\n"), 0o600))
	must(t, os.WriteFile(place(folder+"refs/main"), []byte(commit), 0o600))
	must(t, os.Symlink("../../"+shared, place(folder+blob)))
	file = place(folder + "snapshots/" + commit + "/" + name)
	must(t, os.Symlink("../../"+blob, file))
	return filepath.Join(hub, folder), file
}

// registryWithoutChunks starts a registry. The test fails unless it refuses a chunk, and later gets
// the weights in one request.
func registryWithoutChunks(t *testing.T, services *sample) (host string) {
	t.Helper()
	store := runRegistry(t, registryserver.Config{Dir: t.TempDir()})
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: store.Addr().String()})
	var refused, whole atomic.Int64
	count := registrytest.Rewrite(func(r *http.Request, answer *httptest.ResponseRecorder) {
		switch {
		case answer.Code == http.StatusMethodNotAllowed:
			refused.Add(1)
		case answer.Code < 300 && r.ContentLength > 72<<20:
			whole.Add(1)
		}
	})
	t.Cleanup(func() {
		if refused.Load() == 0 || whole.Load() == 0 {
			t.Errorf("%s refused %d chunks and took %d whole layers, want some of both",
				host, refused.Load(), whole.Load())
		}
	})
	address := services.serve(t, store.Addr().String(), count(registrytest.NoChunks(proxy)))
	return strings.TrimPrefix(address, "http://")
}

// importLibC imports an image with a shell and the system libraries that llama.cpp needs.
func importLibC(t *testing.T, llama string, n *cluster.Node) (reference string) {
	t.Helper()
	reference = "shoal.test/libc:1"
	importPrograms(t, reference, cluster.Files{"/bin/sh": "/bin/sh"}, []string{llama + "/bin/llama-completion"}, n)
	return reference
}

// llamaPod runs the llama.cpp of this machine on the claim "tiny". Its log goes to the Pod's status,
// so that it cannot get between the tokens.
func llamaPod(image, llama string) *corev1.Pod {
	pod := appPod("llama", image, "", "-c",
		"/llama/bin/llama-completion -m /model/tiny.gguf "+llamaFlags+" 2>/dev/termination-log")
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{
		RunAsNonRoot: new(true), RunAsUser: new(int64(1000)), RunAsGroup: new(int64(1000)),
	}
	pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{
		{Name: "model", MountPath: "/model"},
		{Name: "llama", MountPath: "/llama", ReadOnly: true},
	}
	programs := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: llama}}
	pod.Spec.Volumes = []corev1.Volume{
		{Name: "model", VolumeSource: claim("tiny")},
		{Name: "llama", VolumeSource: programs},
	}
	return pod
}

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/test/cluster"
)

const readBuiltIn = `
from huggingface_hub import hf_hub_download
for name in "Acme/Tiny", "Acme/BuiltIn":
    print(name, open(hf_hub_download(name, "config.json")).read())
`

// readDraft stands for an offline engine, whose last argument names its draft model.
const readDraft = `
import os, sys
from huggingface_hub import hf_hub_download
print("offline", os.environ["HF_HUB_OFFLINE"], open(hf_hub_download(sys.argv[-1], "config.json")).read())
`

const askOwnHub = `
import huggingface_hub as hf
try:
    hf.model_info("Acme/Other", token="hf_own")
except Exception:
    pass
try:
    hf.hf_hub_download("Acme/Tiny", "config.json")
except Exception as e:
    print("refused", e)
`

// listAtOnce prints the number of files that each client has seen.
const listAtOnce = `
import concurrent.futures, huggingface_hub as hf
def count(i):
    return len(hf.list_repo_files("Acme/Many") if i % 2 else hf.model_info("Acme/Many", files_metadata=True).siblings)
print("listed", *set(concurrent.futures.ThreadPoolExecutor(8).map(count, range(32))))
`

// newEndpointUser returns a user with the default values, and with the models Acme/Tiny and Acme/Many.
func newEndpointUser(t testing.TB, files int) firstUser {
	u := newFirstUser(t, 1)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.hub.Commit("Acme/Tiny", map[string][]byte{"config.json": []byte(`"listed"`)})
	many := map[string][]byte{}
	for i := range files {
		many[fmt.Sprintf("voices/speaker-%03d/sample-%05d.txt", i%200, i)] = []byte(strconv.Itoa(i))
	}
	u.hub.Commit("Acme/Many", many)
	u.install(map[string]any{"byName": map[string]any{"huggingFaceEndpoint": u.hub.HuggingFace}})
	u.awaitAdmission()
	return u
}

// TestEndpointInOwnImage: the sidecar sees what only the image knows, and stays within its memory limit.
func TestEndpointInOwnImage(t *testing.T) {
	if !full {
		t.Skip("run make e2e-by-name")
	}
	overlap(t)
	const files = 20_000
	u, library := newEndpointUser(t, files), os.Getenv("SHOAL_HUB_LIBRARY")
	inImage := func(name, script string, env ...string) *corev1.Pod {
		pod := u.onlinePod(name, library, script)
		c := &pod.Spec.Containers[0]
		c.Image, c.Env = u.importWithBuiltInModel(name, env...), []corev1.EnvVar{{Name: "HOME", Value: "/tmp"}}
		return pod
	}
	output := func(pod *corev1.Pod) string { return u.run("kubectl", "logs", run(t, u.client, pod, true).Name) }

	t.Log("a token goes to the image's hub")
	var tokens sync.Map
	own := (&sample{reach: map[string]string{}}).serve(t, "own", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tokens.Store(r.Header.Get("Authorization"), true)
		http.NotFound(w, r)
	}))
	u.hubFault.Store(new(func(r *http.Request) faults.Fault {
		if strings.Contains(r.Header.Get("Authorization"), "hf_own") {
			t.Error("the source of the listed model has got the token")
		}
		return faults.Fault{}
	}))
	u.expect(output(inImage("own-hub", askOwnHub, "HF_ENDPOINT="+own)), "refused", "add endpoint="+own)
	if _, ok := tokens.Load("Bearer hf_own"); !ok {
		t.Error("the image's hub has not got the token")
	}

	t.Log("a draft model is added")
	u.hub.Commit("Acme/Draft", map[string][]byte{"config.json": []byte(`"draft"`)})
	engine := u.onlinePod("engine", library, readDraft, "vllm", "serve", "Acme/Tiny", "--served-model-name=tiny", "--spec-model", "Acme/Draft")
	engine.Annotations[modeluse.Annotation] = "hf://Acme/Tiny"
	u.expect(output(engine), `offline 1 "draft"`)

	t.Log("eight clients list many files")
	many := u.onlinePod("many", library, listAtOnce)
	many.Annotations[modeluse.Annotation] = "hf://Acme/Many online=true container=app"
	many.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")}
	many.Spec.Containers = append(many.Spec.Containers, appPod("stays", readerImage, "", "serve").Spec.Containers[0])
	many.Spec.Containers[1].Name = "stays" // so that the sidecar can be examined
	create(t, u.client, many)
	u.run("kubectl", "wait", "pod/many", "--for=jsonpath={.status.containerStatuses[0].state.terminated.reason}", "--timeout=5m")
	u.expect(u.run("kubectl", "logs", "many", "--container=app"), fmt.Sprint("listed ", files, "\n"))
	const state = "--output=jsonpath={.status.initContainerStatuses[0].restartCount} {.spec.initContainers[0].resources.limits.memory}"
	u.expect(u.run("kubectl", "get", "pod", "many", state), "0 128Mi")
	t.Log(u.run(u.cluster.Nodes[0].Inside("/bin/sh", "-c", "grep -E 'RssAnon|VmHWM' /proc/$(pgrep -f '^/.shoal/program/shoal .*Acme/Many')/status")...))

	t.Log("the hub is down")
	u.awaitAllPacked()
	u.hubFault.Store(new(func(*http.Request) faults.Fault { return faults.Fault{Status: http.StatusServiceUnavailable} }))
	linked := inImage("linked", readBuiltIn, "HF_ENDPOINT="+u.hub.HuggingFace, "HF_HOME=/opt/hf")
	covered := inImage("covered", readBuiltIn, "HF_ENDPOINT="+u.hub.HuggingFace)
	covered.Spec.Containers[0].Env = append(covered.Spec.Containers[0].Env, corev1.EnvVar{Name: "HF_HUB_CACHE", Value: "/opt/hf/hub"})
	for _, pod := range []*corev1.Pod{linked, covered} {
		u.expect(output(pod), `Acme/Tiny "listed"`, `Acme/BuiltIn "built in"`)
	}
}

// importWithBuiltInModel imports an image with variables, and with Acme/BuiltIn in the cache /opt/hf/hub.
func (u firstUser) importWithBuiltInModel(name string, env ...string) (reference string) {
	dir, commit := u.t.TempDir(), strings.Repeat("a", 40)
	files := cluster.Files{}
	for file, content := range map[string]string{"refs/main": commit, "snapshots/" + commit + "/config.json": `"built in"`} {
		local := filepath.Join(dir, filepath.Base(file))
		must(u.t, os.WriteFile(local, []byte(content), 0o644))
		files["opt/hf/hub/models--Acme--BuiltIn/"+file] = local
	}
	reference = "shoal.test/" + name + ":1"
	archive, err := os.Create(filepath.Join(dir, "image.tar"))
	must(u.t, err)
	must(u.t, errors.Join(cluster.Image{Env: env, Layers: []cluster.Files{files}}.WriteTar(archive, reference), archive.Close()))
	must(u.t, u.cluster.Nodes[0].Import(within(u.t), archive.Name()))
	return reference
}

// BenchmarkEndpointStart measures how much later a Pod is Ready with the sidecar, in alternating runs.
func BenchmarkEndpointStart(b *testing.B) {
	const rounds = 7
	u := newEndpointUser(b, 20_000)
	limits := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("500m"), corev1.ResourceMemory: resource.MustParse("64Mi")}
	start := func(name, annotation string, limits corev1.ResourceList) time.Duration {
		pod := annotated("default", name, annotation)
		pod.Spec.Containers[0].Args, pod.Spec.Containers[0].Resources.Limits = []string{"serve"}, limits
		began := time.Now()
		run(b, u.client, pod, false)
		took := time.Since(began)
		u.run("kubectl", "delete", "pod", name, "--now")
		return took
	}
	for _, model := range []string{"hf://Acme/Tiny", "hf://Acme/Many"} {
		start("first", model, nil)
		u.awaitAllPacked()
		for class, limits := range map[string]corev1.ResourceList{"without limits": nil, "with limits": limits} {
			var added []time.Duration
			for range rounds {
				added = append(added, (start("online", model+" online=true", limits) - start("offline", model, limits)).Round(10*time.Millisecond))
			}
			slices.Sort(added)
			b.Logf("%s %s: the endpoint adds %v (median of %v)", model, class, added[rounds/2], added)
		}
	}
}

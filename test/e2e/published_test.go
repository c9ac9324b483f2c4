package e2e

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	publishedHub = "https://huggingface.co"
	// exampleModel is the model of examples/by-name.yaml.
	exampleModel = "HuggingFaceTB/SmolLM2-135M-Instruct"
	// publishedPatience is enough to download all published models at 5 Mbit/s.
	publishedPatience = 20 * time.Minute
	// maxCopies is above 1, because Shoal reads the header of weights, and a byte of each file for a second namespace.
	// A hub without redirects sends until Shoal hangs up, so the bytes in the sockets' buffers count, too.
	maxCopies = 1.05
	// minCopies shows that the relay counts. It is below 1, because files with the same content need only one download.
	minCopies = 0.9
	// otherNamespace names the same models as the namespace default.
	otherNamespace = "other"
)

// publishedReport is the output of testdata/published/results.py.
type publishedReport struct {
	Versions map[string]string // by library
	Network  string
	Results  map[string]struct { // by model
		Text    string
		Numbers []float64 // tokens, an embedding or logits
	}
}

// TestPublishedModels: on two nodes, annotated Pods without a network get the same results from models of Hugging Face
// as a program that downloads them itself. The client cannot tell their cache from its own.
// Hugging Face sends one copy for all Pods of two namespaces.
func TestPublishedModels(t *testing.T) {
	environment := clientEnvironment(t, "libraries")
	p := newPlatform(t, platformConfig{nodes: 2})
	relay := startHubRelay(t, new(sample).listen(t), publishedHub)
	script, err := os.ReadFile("testdata/published/results.py")
	must(t, err)
	host, port, err := net.SplitHostPort(relay.Listener.Addr().String())
	must(t, err)
	python := []string{environment + "/bin/python", "-c", string(script), host, port}

	cache := t.TempDir()
	want := readReport(t, withCache(t, cache, python))
	if diff := cmp.Diff(want, readReport(t, withCache(t, cache, python, "HF_HUB_OFFLINE=1"))); diff != "" {
		t.Fatalf("offline, the client's own cache gives other results:\n%.1000s", diff)
	}
	models := slices.Sorted(maps.Keys(want.Results))
	t.Logf("the libraries: %v", want.Versions)
	for _, model := range models {
		result := want.Results[model]
		t.Logf("%s gives %d numbers, first %v, and the text %q", model, len(result.Numbers), result.Numbers[:3], result.Text)
	}
	p.expect(want.Results[exampleModel].Text, "Paris")
	p.expect(want.Network, "connected")

	_, install, _, _ := readmeLines(t)
	p.follow([]string{strings.Join([]string{install, room, "--set byName.huggingFaceEndpoint=" + relay.URL}, " ")})
	p.awaitAdmission()
	pods := startOnEachNode(p, environment, models)
	runExample(p, cache)
	p.awaitAllPacked()
	other := startInOtherNamespace(p, environment, models)
	compareCaches(p, environment, cache, models)

	requests, _ := relay.counts()
	for _, pod := range pods {
		got := readReport(t, withoutNetwork(p, pod, python))
		if got.Network != "ENETUNREACH" {
			t.Errorf("the program in Pod %s has a network: %s", pod, got.Network)
		}
		for model, direct := range want.Results {
			if diff := cmp.Diff(direct, got.Results[model]); diff != "" {
				t.Errorf("in Pod %s, %s gives other results (-direct +Pod):\n%.1000s", pod, model, diff)
			}
		}
	}
	now, sent := relay.counts()
	if now != requests {
		t.Errorf("the hub has had %d requests while the programs ran", now-requests)
	}
	for _, model := range models {
		size := sizeInPod(p, "default", pods[0], model)
		if got := sizeInPod(p, otherNamespace, other, model); got != size {
			t.Errorf("%s has %d bytes in the second namespace, want %d", model, got, size)
		}
		copies := float64(sent[model]) / float64(size)
		t.Logf("%s has %d bytes, and the hub has sent %d: %.3f copies", model, size, sent[model], copies)
		if size == 0 || copies < minCopies || copies > maxCopies {
			t.Errorf("the hub has not sent one copy of %s", model)
		}
	}
}

// withCache runs a script on this machine, where the libraries download the models into cache.
func withCache(t *testing.T, cache string, python []string, variables ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(wait.Within(t, publishedPatience), python[0], python[1:]...)
	cmd.Env = append(os.Environ(), "HF_ENDPOINT="+publishedHub, "HF_HOME="+t.TempDir(), "HF_HUB_CACHE="+cache,
		"LLAMA_INDEX_CACHE_DIR="+cache, "HF_HUB_DISABLE_IMPLICIT_TOKEN=1", "HF_HUB_DISABLE_TELEMETRY=1")
	cmd.Env = append(cmd.Env, variables...)
	return cmd
}

func withoutNetwork(p *platform, pod string, python []string) *exec.Cmd {
	offline := []string{"kubectl", "exec", pod, "--", "/bin/unshare", "--net", "--setuid=1000"}
	return p.command(wait.Within(p.t, publishedPatience), append(offline, python...)...)
}

func (i *installation) awaitAllPacked() {
	i.t.Helper()
	i.waitLong("--for=condition=Ready", "modeldistributions", "--all")
}

// waitLong runs kubectl wait for as long as a download of published models may take.
func (i *installation) waitLong(args ...string) {
	i.t.Helper()
	cmd := i.command(i.t.Context(), append([]string{"kubectl", "wait", "--timeout=" + publishedPatience.String()}, args...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		i.t.Fatalf("%v\n%s\n%s", err, out, i.state())
	}
}

// compareCaches lets today's client, and an old one, answer the same questions from the cache that the libraries have
// filled, and from that of a new Pod.
func compareCaches(p *platform, environment, cache string, models []string) {
	t := p.t
	t.Helper()
	script, err := os.ReadFile("testdata/published/cache.py")
	must(t, err)
	questions := scriptOutput(t, withCache(t, cache, []string{environment + "/bin/python", "-c", string(script), "fill"}))
	for name, environment := range map[string]string{"present": environment, "earlier": os.Getenv("SHOAL_EARLIER_HUB_LIBRARY")} {
		python := []string{environment + "/bin/python", "-c", string(script), string(questions)}
		create(t, p.client, sleepingPod(name, environment, models))
		p.waitLong("--for=condition=Ready", "pod/"+name)
		var own, ofPod map[string]map[string]json.RawMessage
		must(t, json.Unmarshal(scriptOutput(t, withCache(t, cache, python, "HF_HUB_OFFLINE=1")), &own))
		must(t, json.Unmarshal(scriptOutput(t, withoutNetwork(p, name, python)), &ofPod))
		for _, model := range models {
			t.Logf("the %s client gives %d answers about %s", name, len(own[model]), model)
			for question, want := range own[model] {
				if got := ofPod[model][question]; !bytes.Equal(got, want) {
					t.Errorf("the %s client about %s: %s is %s in the Pod, and %s in its own cache", name, model, question, got, want)
				}
			}
			if len(own[model]) == 0 {
				t.Errorf("the client's own cache lacks %s", model)
			}
		}
	}
}

func readReport(t *testing.T, cmd *exec.Cmd) (report publishedReport) {
	t.Helper()
	must(t, json.Unmarshal(scriptOutput(t, cmd), &report))
	return report
}

// scriptOutput returns what a script prints, without its messages.
func scriptOutput(t testing.TB, cmd *exec.Cmd) []byte {
	t.Helper()
	var messages bytes.Buffer
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("the script: %v\n%s", err, &messages)
	}
	return out
}

func sleepingPod(name, environment string, models []string) *corev1.Pod {
	pod := environmentPod(name, "hf://"+strings.Join(models, " hf://"), environment, "/bin/sleep", "infinity")
	// unshare needs this to take the network away.
	pod.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Capabilities: &corev1.Capabilities{Add: []corev1.Capability{"SYS_ADMIN"}}}
	return pod
}

// startOnEachNode starts Pods that name the models, all at the same time. It returns their names when they are ready.
func startOnEachNode(p *platform, environment string, models []string) (names []string) {
	p.t.Helper()
	programs := cluster.Files{"/bin/sleep": "/bin/sleep", "/bin/unshare": "/usr/bin/unshare", "/bin/find": "/usr/bin/find"}
	importPrograms(p.t, librariesImage, programs, nil, p.cluster.Nodes...)
	for _, n := range p.cluster.Nodes {
		pod := sleepingPod("on-"+n.Name, environment, models)
		pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: n.Name}
		create(p.t, p.client, pod)
		names = append(names, pod.Name)
	}
	p.waitLong("--for=condition=Ready", "pods", "--all")
	return names
}

// startInOtherNamespace starts a Pod that names the models in otherNamespace. It returns the Pod's name when the
// Pod and that namespace's models are ready.
func startInOtherNamespace(p *platform, environment string, models []string) string {
	p.t.Helper()
	p.addNamespace(otherNamespace)
	pod := sleepingPod("other", environment, models)
	pod.Namespace = otherNamespace
	create(p.t, p.client, pod)
	p.waitLong("--namespace", otherNamespace, "--for=condition=Ready", "pod/"+pod.Name)
	p.waitLong("--namespace", otherNamespace, "--for=condition=Ready", "modeldistributions", "--all")
	return pod.Name
}

// addNamespace creates a namespace, and waits until it accepts Pods.
func (i *installation) addNamespace(name string) {
	i.t.Helper()
	i.run("kubectl", "create", "namespace", name)
	i.run("kubectl", "wait", "--for=create", "serviceaccount/default", "--namespace", name, "--timeout=3m")
}

// runExample runs the README's Pod. It has to print the checksum of each file that the libraries have downloaded.
func runExample(p *platform, cache string) {
	p.t.Helper()
	importBusybox(p.t, p.cluster.Nodes...)
	p.follow([]string{applyByName})
	p.run("kubectl", "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/by-name", "--timeout=3m")
	printed := p.run("kubectl", "logs", "by-name")
	files, err := filepath.Glob(filepath.Join(cache, folderInCache(exampleModel), "snapshots/*/*"))
	if err != nil || len(files) == 0 {
		p.t.Fatalf("the direct download has left no files of %s: %v", exampleModel, err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		must(p.t, err)
		p.expect(printed, fmt.Sprintf("%x", sha256.Sum256(content)))
	}
}

// sizeInPod returns the bytes of the files that a Pod sees of a model.
func sizeInPod(p *platform, namespace, pod, model string) (sum int64) {
	p.t.Helper()
	folder := filepath.Join("/shoal/huggingface", folderInCache(model))
	sizes := p.run("kubectl", "exec", "--namespace", namespace, pod, "--",
		"/bin/find", folder+"/snapshots", "-type", "f", "-printf", `%s\n`)
	for field := range strings.FieldsSeq(sizes) {
		size, err := strconv.ParseInt(field, 10, 64)
		must(p.t, err)
		sum += size
	}
	return sum
}

func folderInCache(model string) string { return "models--" + strings.ReplaceAll(model, "/", "--") }

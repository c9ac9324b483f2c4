package e2e

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// newAdapter returns a folder as PEFT saves it, and the sum that testapp watch prints for it.
func newAdapter(seed, base string, size int) (adapter *sample, sum string) {
	header := fmt.Sprintf(`{"q_proj.lora_A.weight":{"dtype":"F16","shape":[8,%d],"data_offsets":[0,%d]}}`, size/16, size)
	weights := slices.Concat(
		binary.LittleEndian.AppendUint64(nil, uint64(len(header))), []byte(header), newModel(seed, 2*size).files["weights-0.bin"])
	sum = fmt.Sprintf("%x", sha256.Sum256(weights))
	config := fmt.Appendf(nil, `{"peft_type": "LORA", "r": 8, "base_model_name_or_path": %q, "sum": %q}`, base, sum)
	return &sample{files: map[string][]byte{"adapter_config.json": config, "adapter_model.safetensors": weights}}, sum[:8]
}

// mountSelection mounts the models with these labels at /NAME.
func mountSelection(pod *corev1.Pod, name, selector string) {
	source := &corev1.CSIVolumeSource{Driver: "csi.shoal.dev", ReadOnly: new(true), VolumeAttributes: map[string]string{"selector": selector}}
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{CSI: source}})
	c := &pod.Spec.Containers[0]
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: "/" + name})
}

func adapterWatcher() *corev1.Pod {
	pod := appPod("server", readerImage, "", "watch", "/adapters")
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(1000))}
	mountSelection(pod, "adapters", "for in (tiny, small)")
	return pod
}

// sees waits until an adapterWatcher has read exactly these adapters. It returns when they were first listed.
func (i *installation) sees(pod *corev1.Pod, sums map[string]string) (at time.Time) {
	i.t.Helper()
	var want []string
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		want = append(want, name+"="+sums[name])
	}
	i.await(func() (err error) {
		log := strings.TrimSpace(logs(i.t, i.client, pod))
		if strings.Contains(log, "testapp:") {
			return wait.Final(fmt.Errorf("the reader has failed:\n%s", log))
		}
		stamp, got, _ := strings.Cut(log[strings.LastIndex(log, "\n")+1:], " ")
		if got != strings.Join(want, " ") {
			return fmt.Errorf("the Pod sees %s, want %s", got, want)
		}
		at, err = time.Parse(time.RFC3339Nano, stamp)
		return err
	})
	return at
}

const adapterDistribution = `---
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata: {name: %[1]s, namespace: %[2]s, labels: {for: tiny}}
spec:
  modelName: %[1]s
  modelVersion: %[3]s
  modelSource: %[4]s
  targets:
    clusters: {allClusters: true, namespaces: [default]}
`

// compareBases fails unless all adapters name the path that an offline vLLM takes for its model.
const compareBases = `
import json, pathlib, huggingface_hub
bases = {json.loads(f.read_text())["base_model_name_or_path"] for f in pathlib.Path("/adapters").glob("*/adapter_config.json")}
assert bases == {huggingface_hub.snapshot_download("Acme/Tiny", local_files_only=True)}, bases
`

// TestAdapters: a Pod without root reads its adapters all the time, while they change and the peer is killed. Its base
// model comes from the annotation, and is not packed yet when the Pod is created.
func TestAdapters(t *testing.T) {
	llama, library := llamaFolder(t), os.Getenv("SHOAL_HUB_LIBRARY")
	overlap(t)
	u := newFirstUser(t, 1)
	base, lora := &sample{files: map[string][]byte{"tiny.gguf": tinyLlama()}}, &sample{files: map[string][]byte{"lora.gguf": tinyLoRA()}}
	u.hub.Commit("Acme/Tiny", base.files)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.install(map[string]any{"byName": map[string]any{"namespaces": []string{"default"}, "huggingFaceEndpoint": u.hub.HuggingFace}})
	u.awaitAdmission()

	pod := adapterWatcher()
	mountSelection(pod, "gguf", "format=gguf")
	pod.Annotations = map[string]string{modeluse.Annotation: "hf://Acme/Tiny"}
	c := &pod.Spec.Containers[0]
	c.Env = []corev1.EnvVar{{Name: "VLLM_LORA_RESOLVER_CACHE_DIR", Value: "/adapters"}}
	for i, dir := range []string{llama, library, "/lib", "/lib64"} {
		name, source := fmt.Sprint("node-", i), corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}}
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: dir, ReadOnly: true})
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	run(t, u.client, pod, false)

	add := func(namespace, version, base string, names ...string) map[string]string {
		var objects strings.Builder
		sums := map[string]string{}
		for _, name := range names {
			var adapter *sample
			adapter, sums[name] = newAdapter(name+version, base, 64<<10)
			u.hub.Commit("Acme/"+name+version, adapter.files)
			source := fmt.Sprintf("{huggingFace: {model: Acme/%s, endpoint: %q}}", name+version, u.hub.HuggingFace)
			fmt.Fprintf(&objects, adapterDistribution, name, namespace, version, source)
		}
		u.apply(objects.String())
		return sums
	}
	remove := func(names ...string) { u.run(append([]string{"kubectl", "delete", "mdist"}, names...)...) }
	var names []string
	for k := range 20 {
		names = append(names, fmt.Sprint("lora-", k))
	}
	u.run("kubectl", "create", "namespace", "other")
	u.run("kubectl", "label", "namespace", "default", "shoal.dev/models=true")
	add("other", "v1", "Acme/Tiny", "offered")
	add("default", "v1", "Acme/Other", "stranger")
	shown := add("default", "v1", "Acme/Tiny", names[:10]...)
	u.sees(pod, shown)
	hears(t, u.client, pod, `stranger: it was trained on "Acme/Other"`)
	u.run("kubectl", "wait", "--namespace=other", "--for=condition=Ready", "mdist/offered")

	before := len(logs(t, u.client, pod))
	maps.Copy(shown, add("default", "v1", "Acme/Tiny", names[10:]...))
	wait.For(t, "the next adapter", func() bool { return len(logs(t, u.client, pod)) > before })
	kill(t, u.world, "peer")
	kill(t, u.world, "tracker")
	u.sees(pod, shown)
	for line := range strings.Lines(logs(t, u.client, pod)[before:]) {
		if slices.ContainsFunc(names[:10], func(name string) bool { return !strings.Contains(line, name+"=") }) {
			t.Errorf("an adapter was missing during the restart: %s", line)
		}
	}

	remove(names...)
	shown = add("default", "v2", "Acme/Tiny", names...)
	u.sees(pod, shown)
	u.run("kubectl", "exec", pod.Name, "--", library+"/bin/python", "-c", compareBases)
	u.run("kubectl", "label", "mdist", names[0], "for-")
	u.run("kubectl", "label", "mdist", names[1], "for=large", "--overwrite")
	remove(names[2:]...)
	u.sees(pod, nil)

	peft, sum := newAdapter("uploaded", "Acme/Tiny", 1<<20)
	loraDir := lora.folder(t, "style")
	u.run("bin/shoal", "distribute", loraDir, "--label", "format=gguf")
	u.run("bin/shoal", "distribute", peft.folder(t, "sql"), "--label", "for=small")
	u.sees(pod, map[string]string{"sql-v1": sum})
	file := base.folder(t, "tiny") + "/tiny.gguf"
	plain, want := generate(t, llama, file), generate(t, llama, file, "--lora", loraDir+"/lora.gguf")
	inPod := []string{"kubectl", "exec", pod.Name, "--", llama + "/bin/llama-completion", "-hf", "Acme/Tiny", "--lora", "/gguf/style-v1/lora.gguf"}
	var tokens []byte
	u.await(func() (err error) {
		tokens, err = u.command(within(t), append(inPod, strings.Fields(llamaFlags)...)...).Output()
		return err
	})
	if got := string(sixteenWords.Find(tokens)); got != want || got == plain {
		t.Errorf("the Pod generated %q, want %q; without the adapter: %q", tokens, want, plain)
	}

	t.Log(u.run("kubectl", "events", "--for", "pod/"+pod.Name))
	u.run("kubectl", "delete", "pod", pod.Name)
	u.await(func() error {
		left, err := u.cluster.Nodes[0].Run(within(t), "ls", "/var/lib/shoal/models/by-name/.selections")
		if left != "" {
			return fmt.Errorf("the node still has the folders %s", left)
		}
		return err
	})
}

// BenchmarkAdapter measures the time from the end of the push of 50 MiB until a running Pod lists the adapter. That
// includes kubectl apply.
func BenchmarkAdapter(b *testing.B) {
	c, client := addCluster(b, newWorld(b), "one", 1)
	i, services := newInstallation(b, c, client), &sample{reach: map[string]string{}}
	store := runRegistry(b, registryserver.Config{Dir: b.TempDir()}).Addr().String()
	address := services.serve(b, store, httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: store}))
	host := strings.TrimPrefix(address, "http://")
	i.prepare()
	importReader(b, c.Nodes...)
	i.install(map[string]any{"mirror": map[string]any{"upstreams": []map[string]string{{"name": host, "address": address}}}})
	pod := run(b, client, adapterWatcher(), false)
	var seconds []float64
	for b.Loop() {
		for range 7 {
			name := fmt.Sprint("lora-", len(seconds))
			adapter, sum := newAdapter(name, "Acme/Tiny", 50<<20)
			image := host + "/uploads/" + name + ":v1"
			i.run(shoalProgram(b), "push", adapter.folder(b, name), image, "--plain-http", "--state", b.TempDir())
			pushed := time.Now()
			i.apply(fmt.Sprintf(adapterDistribution, name, "default", "v1", fmt.Sprintf("{image: {reference: %q, insecure: true}}", image)) +
				fmt.Sprintf("    registries: [{host: %q, namespace: models, insecure: true, options: {type: Generic}}]\n", host))
			seconds = append(seconds, i.sees(pod, map[string]string{name: sum}).Sub(pushed).Seconds())
			i.run("kubectl", "delete", "mdist", name)
			i.sees(pod, nil)
		}
	}
	b.Logf("seconds: %.2f (target: 5)", seconds)
	slices.Sort(seconds)
	b.ReportMetric(seconds[len(seconds)/2], "median_s")
	b.ReportMetric(slices.Max(seconds), "slowest_s")
}

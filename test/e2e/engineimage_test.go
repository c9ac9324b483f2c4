package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/test/cluster"
)

// engines is a cluster with two registries for the images of engines. Models come from others.
type engines struct {
	*installation
	public, private *cluster.Registry
	pushed          byte
}

func newEngines(t testing.TB, w *cluster.World, s *sample, nodes int, upstreams ...any) *engines {
	t.Helper()
	e := &engines{}
	server := tokens{Users: map[string]string{"alice": "secret"}, May: map[string][]string{"alice": {"team/engine"}}}
	var err error
	e.public, err = w.AddRegistry(t.Context(), "public", cluster.RegistryOptions{})
	must(t, err)
	e.private, err = w.AddRegistry(t.Context(), "private", server.prepare(t, false))
	must(t, err)
	server.start(t, e.private)
	c, err := w.AddClusterWith(t.Context(), "one", nodes, cluster.Options{VerifyPulls: true})
	must(t, err)
	for _, n := range c.Nodes {
		allowPlainTokens(t, n)
	}
	client, err := c.Client()
	must(t, err)
	e.installation = newInstallation(t, c, client)
	e.prepare()
	for _, r := range []*cluster.Registry{e.public, e.private} {
		s.reach[r.Host] = "http://" + r.Host
		for _, n := range c.Nodes {
			must(t, n.Trust(within(t), r))
		}
	}
	s.secrets(e.installation)
	e.run("kubectl", "create", "secret", "docker-registry", "alice", "--docker-server="+e.private.Host,
		"--docker-username=alice", "--docker-password=secret")
	mirror := map[string]any{"reach": s.reach, "upstreams": append([]any{}, upstreams...)}
	e.install(map[string]any{"hub": map[string]any{"reach": s.reach}, "mirror": mirror})
	return e
}

// push pushes an index for two platforms. This machine's image has `size` bytes of its own.
func (e *engines) push(r *cluster.Registry, size int) string {
	e.pushed++
	repo := repository(e.t, r, fmt.Sprint("team/engine:v", e.pushed), "alice", "secret")
	layers := []cluster.Files{{"testapp": buildProgram(e.t, "./testapp")}, {"data": randomFile(e.t, 100+e.pushed, size)}}
	index := cluster.Index{
		{Arch: "s390x", Layers: []cluster.Files{{"other": randomFile(e.t, 99, 100)}}},
		{Entrypoint: []string{"/testapp"}, Layers: layers},
	}
	_, _, err := index.Push(within(e.t), repo)
	must(e.t, err)
	return repo.Reference.String()
}

func (e *engines) preload(model, node, secret string, images ...string) {
	e.run("kubectl", "patch", "mdist", model, "--type=merge", "--patch", fmt.Sprintf(
		`{"spec":{"targets":{"clusters":{"preloadConfig":{"nodeSelector":{%q:%q},"images":["%s"],"imagePullSecret":%q}}}}}`,
		corev1.LabelHostname, node, strings.Join(images, `","`), secret))
}

func (e *engines) crictl(n *cluster.Node, args ...string) string {
	argv := []string{e.command(within(e.t), "crictl").Path, "--runtime-endpoint=unix:///run/containerd/containerd.sock"}
	return e.run(n.Inside(append(argv, args...)...)...)
}

func (e *engines) inContainerd(n *cluster.Node, image string) bool {
	return strings.Contains(e.crictl(n, "images", "--output=json"), `"`+image+`"`)
}

func (e *engines) explains(model string, words ...string) {
	e.t.Helper()
	must(e.t, until(within(e.t), func(context.Context) error {
		_, says := e.explanation(model)
		if !containsAll(says, words) {
			return fmt.Errorf("shoal explain lacks %q: %s", words, says)
		}
		e.t.Log(says)
		return nil
	}))
}

func withEngine(pod *corev1.Pod, image string) *corev1.Pod {
	pod.Spec.Containers[0].Image = image
	pod.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "alice"}}
	return pod
}

// TestImageBesideModel: the images of Pods arrive while their model is held back. A private one
// stays out of containerd, and another namespace cannot run it.
func TestImageBesideModel(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	const size = 6 << 20
	w := newWorld(t)
	s := newSample(t, 1<<20, nil)
	for _, name := range []string{"held", "free", "expired"} {
		s.reach[name+".test"] = s.reach[hangzhouHost]
	}
	e := newEngines(t, w, s, 2)
	preloading, other := e.cluster.Nodes[0], e.cluster.Nodes[1]
	public, ofInit := e.push(e.public, size), e.push(e.public, 1)
	private, unnamed := e.push(e.private, size), e.push(e.private, 1)
	model := applyLateModel(e.installation, "held", 0)
	applyLateModel(e.installation, "free", 1)
	applyLateModel(e.installation, "expired", 2)
	gate := make(chan struct{})
	release := sync.OnceFunc(func() { close(gate) })
	defer release()
	s.fault.Store(new(func(r *http.Request) registryserver.Fault {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/held/blobs/") {
			<-gate
		}
		return registryserver.Fault{}
	}))

	t.Log("public images need no setting, and no mirror")
	first := withEngine(timer("public", other.Name, claim("held")), public)
	first.Spec.InitContainers = withEngine(first.DeepCopy(), ofInit).Spec.Containers
	first.Spec.InitContainers[0].Name = "init"
	e.create(first)
	hears(t, e.client, first, public+" is in containerd")
	hears(t, e.client, first, ofInit+" is in containerd")

	t.Log("a model names images, and the wrong login of another one does no harm")
	e.run("kubectl", "create", "secret", "docker-registry", "wrong", "--docker-server="+e.private.Host,
		"--docker-username=alice", "--docker-password=earlier")
	e.preload("expired", "no-node", "wrong", private)
	e.preload("free", preloading.Name, "alice", public, private)
	e.explains("free", "1 of 1 node has its 2 container images")
	second := e.create(withEngine(timer("private", other.Name, inline(model, "held")), private))
	third := e.create(withEngine(timer("unnamed", other.Name, claim("held")), unnamed))
	hears(t, e.client, second, private+" is on the node's disk")
	hears(t, e.client, third, unnamed+" is left to the kubelet", "preloadConfig.imagePullSecret")

	t.Log("another namespace gets nothing")
	e.run("kubectl", "create", "namespace", "second")
	e.run("kubectl", "wait", "--namespace=second", "--for=create", "serviceaccount/default")
	isRefused := func(name string, n *cluster.Node) {
		pod := appPod(name+"-"+n.Name, private, n.Name, "times", "/data")
		pod.Namespace = "second"
		t.Log(refused(t, e.client, pod))
	}
	for _, n := range e.cluster.Nodes {
		if !e.inContainerd(n, public) || e.inContainerd(n, private) {
			t.Fatalf("%s must have only the public image:\n%s", n.Name, e.crictl(n, "images"))
		}
		isRefused("before", n)
	}

	t.Log("after a restart of the peers, the kubelet's pull reads the local disk")
	kill(t, w, "peer")
	for _, n := range e.cluster.Nodes {
		must(t, until(within(t), func(ctx context.Context) error {
			if page, err := peerPage(ctx, n, "/status"); !strings.Contains(page, `"Stored"`) {
				return errors.Join(err, fmt.Errorf("%s reports %s", n.Name, page))
			}
			return nil
		}))
	}
	release()
	for _, pod := range []*corev1.Pod{first, second, third} {
		if ended := awaitPod(t, e.client, pod, true); ended.Status.Phase != corev1.PodSucceeded {
			t.Fatal(describe(e.client, pod))
		}
	}
	page, err := peerPage(within(t), other, "/metrics")
	must(t, err)
	_, line, _ := strings.Cut(page, `shoal_endpoint_sent_bytes_total{from="disk"`)
	var labels string
	var fromDisk float64
	if _, err := fmt.Sscan(line, &labels, &fromDisk); err != nil || fromDisk < size {
		t.Errorf("containerd got %.0f bytes from the disk, want at least %d: %v", fromDisk, size, err)
	}
	isRefused("after", other)

	t.Log("the status follows containerd")
	e.crictl(preloading, "rmi", public)
	e.explains("free", "ImagesFailed", preloading.Name, public, "removed from containerd")
}

var engineRounds = flag.Int("engine-rounds", 3, "rounds of BenchmarkImageBesideModel, at most 4")

// BenchmarkImageBesideModel measures the time from a Pod's creation to its start. The image and the
// model each take about 20 s, from different registries. Every run has new bytes.
func BenchmarkImageBesideModel(b *testing.B) {
	const perSecond, size = 2_000_000, 36_000_000
	runs := []struct {
		name                  string
		image, private, model bool
	}{
		{"model", false, false, true},
		{"public", true, false, false}, {"public-both", true, false, true},
		{"private", true, true, false}, {"private-both", true, true, true},
	}
	w := newWorld(b)
	s := newSample(b, size, nil)
	models := 3 * *engineRounds
	s.setShards(byte(models), size)
	var upstreams []any
	for k := range models {
		host := fmt.Sprintf("m%d.test", k)
		s.reach[host] = s.reach[hangzhouHost]
		upstreams = append(upstreams, map[string]any{"name": host, "rate": fmt.Sprint(perSecond)})
	}
	e := newEngines(b, w, s, 1, upstreams...)
	n := e.cluster.Nodes[0]
	importReader(b, n)
	var pods []*corev1.Pod
	var private []string
	for k := range *engineRounds * len(runs) {
		r := runs[k%len(runs)]
		volume, image := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, readerImage
		if r.model {
			models--
			applyLateModel(e.installation, fmt.Sprint("m", models), models)
			volume = claim(fmt.Sprint("m", models))
		}
		if r.private {
			image = e.push(e.private, size)
			private = append(private, image)
		} else if r.image {
			image = e.push(e.public, size)
		}
		pods = append(pods, withEngine(timer(fmt.Sprint(r.name, "-", k), n.Name, volume), image))
	}
	e.preload("m0", "no-node", "alice", private...)
	for _, r := range []*cluster.Registry{e.public, e.private} {
		must(b, r.Shape(within(b), fmt.Sprint(8*perSecond, "bit")))
	}
	times := map[string][]time.Duration{}
	for k, pod := range pods {
		name, created := runs[k%len(runs)].name, time.Now()
		times[name] = append(times[name], timesOf(b, e.client, pod)["began"].Sub(created))
	}
	b.Log(times)
	seconds := func(name string) float64 { return median(times[name]).Seconds() }
	for _, r := range runs {
		b.ReportMetric(seconds(r.name), r.name+"_s")
	}
	for _, kind := range []string{"public", "private"} {
		b.ReportMetric(seconds(kind+"-both")/max(seconds(kind), seconds("model")), kind+"_ratio")
	}
}

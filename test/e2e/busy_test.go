package e2e

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shoal-project/shoal/test/cluster"
)

// pinned restricts all processes whose command line contains the words to the first CPU. It returns their number.
func pinned(b *testing.B, words ...string) (n int) {
	b.Helper()
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		b.Fatal(err)
	}
	for _, name := range all {
		line, err := os.ReadFile(name)
		if err != nil || !strings.Contains(strings.ReplaceAll(string(line), "\x00", " "), strings.Join(words, " ")) {
			continue // it has ended, or is another
		}
		pid := filepath.Base(filepath.Dir(name))
		if out, err := exec.CommandContext(within(b), "taskset", "--all-tasks", "--cpu-list", "--pid", "0", pid).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
		n++
	}
	return n
}

// BenchmarkBusyNode prints how long containerd needs to pull an image, from its registry and through Shoal, and how long a
// Pod waits for a model. Meanwhile, other Pods use all CPU time of the node. The node is the first CPU. Everything that
// would run on other machines uses the other CPUs. With -short, it measures only the pulls on a link without a limit.
func BenchmarkBusyNode(b *testing.B) {
	const rounds = 5
	request := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("250m")} // a Pod without it gets no CPU beside others
	w := newWorld(b)
	registry, err := w.AddRegistry(b.Context(), "registry", cluster.RegistryOptions{TLS: true})
	if err != nil {
		b.Fatal(err)
	}
	authority, err := os.ReadFile(registry.CAFile)
	must(b, err)
	b.Setenv("SSL_CERT_FILE", registry.CAFile) // for shoal push
	c, client := addCluster(b, w, "one", 1)
	n := c.Nodes[0]
	i := newInstallation(b, c, client)
	i.prepare()
	importReader(b, n)
	const directHosts = "/etc/containerd/direct" // Shoal does not change the hosts in this folder
	must(b, n.WriteFile(within(b), filepath.Join(directHosts, registry.Host, "ca.crt"), string(authority)))
	must(b, n.Trust(within(b), registry))
	i.install(map[string]any{
		"certificates": map[string]any{"extraCAs": string(authority)},
		"hub":          map[string]any{"enabled": false},
		"mirror":       map[string]any{"upstreams": []any{map[string]any{"name": registry.Host}}},
	})

	seed := byte(0)
	pull := func(flags ...string) time.Duration {
		seed += 2
		repo := repository(b, registry, fmt.Sprintf("team/app%d:v1", seed), "", "")
		// containerd has to decompress real programs, as in a real image. The random files make each layer a new one.
		im := cluster.Image{Entrypoint: []string{"/helm"}, Gzip: true, Layers: []cluster.Files{
			{"helm": filepath.Join(tools, "helm"), "kubectl": filepath.Join(tools, "kubectl"), "one": randomFile(b, seed, 64)},
			{"containerd": filepath.Join(tools, "containerd"), "two": randomFile(b, seed+1, 64)},
		}}
		if _, _, err := im.Push(within(b), repo); err != nil {
			b.Fatal(err)
		}
		argv := append([]string{"taskset", "--cpu-list", "0", filepath.Join(tools, "ctr"), "--namespace=k8s.io", "images", "pull"}, flags...)
		began := time.Now()
		if out, err := n.Run(within(b), append(argv, repo.Reference.String())...); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
		return time.Since(began)
	}
	shoal := shoalProgram(b)
	// mount returns how long a Pod waits for a model that its node does not have.
	mount := func() time.Duration {
		seed += 2
		dir := b.TempDir()
		for k, size := range []int{45 << 20, 12 << 20} {
			if err := os.Rename(randomFile(b, seed+byte(k), size), filepath.Join(dir, fmt.Sprintf("%d.safetensors", k))); err != nil {
				b.Fatal(err)
			}
		}
		image := fmt.Sprintf("%s/models/m%d:v1", registry.Host, seed)
		if out, err := exec.CommandContext(within(b), shoal, "push", dir, image, "--allow-incomplete", "--state", b.TempDir()).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
		start := func(name string, volume corev1.VolumeSource) time.Duration {
			pod := timer(fmt.Sprintf("%s%d", name, seed), n.Name, volume)
			pod.Spec.Containers[0].Resources.Requests = request
			began := time.Now()
			return timesOf(b, client, pod)["began"].Sub(began)
		}
		return start("with", inline(image, "")) - start("without", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
	}
	measure := func(what, metric string) {
		ways := map[string]func() time.Duration{
			"from the registry": func() time.Duration { return pull("--hosts-dir=" + directHosts) },
			"through Shoal":     func() time.Duration { return pull("--hosts-dir=/etc/containerd/certs.d") },
			"mounted":           mount,
		}
		if testing.Short() {
			delete(ways, "mounted")
		}
		all := map[string][]time.Duration{}
		for range rounds {
			for _, way := range slices.Sorted(maps.Keys(ways)) {
				all[way] = append(all[way], ways[way]())
			}
		}
		direct := median(all["from the registry"])
		b.ReportMetric(median(all["through Shoal"]).Seconds()/direct.Seconds(), metric)
		for way, times := range all {
			b.Logf("%s, %s: %.2f s (%.2f x); all %v", what, way, median(times).Seconds(), median(times).Seconds()/direct.Seconds(), times)
		}
	}
	if pinned(b, "shoal", "peer") == 0 || pinned(b, "containerd", "--config") == 0 {
		b.Fatal("the node has no peer or no containerd")
	}
	measure("idle node, link without a limit", "pull_unlimited")
	if testing.Short() {
		return
	}
	if err := registry.Shape(within(b), "500mbit"); err != nil {
		b.Fatal(err)
	}
	measure("idle node", "pull_idle")
	for k := range 2 {
		pod := appPod("spin"+strconv.Itoa(k), readerImage, n.Name, "spin")
		pod.Spec.Containers[0].Resources.Requests = request
		run(b, client, pod, false)
	}
	if pinned(b, "testapp", "spin") != 2 {
		b.Fatal("nothing keeps the node busy")
	}
	measure("busy node", "pull_busy")
}

func median(times []time.Duration) time.Duration {
	sorted := slices.Sorted(slices.Values(times))
	return sorted[len(sorted)/2]
}

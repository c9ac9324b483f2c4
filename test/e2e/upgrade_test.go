package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// lastRelease is the release from which TestUpgrade upgrades, and lastVersion is its version.
const lastRelease, lastVersion = "81b51aa7", "v0.6.0"

// preloaded returns a ModelDistribution for a version in the example's bucket, which all nodes preload.
func preloaded(version string) string {
	return strings.Replace(fmt.Sprintf(versioned, version), "allClusters: true", "allClusters: true, preloadConfig: {}", 1)
}

// TestUpgrade installs the chart and the image of the last release. While a Pod reads one model and a
// second one is on its way, it upgrades to this tree, rolls back, and upgrades again.
// No read fails, and no complete file is fetched again.
func TestUpgrade(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	old := buildRelease(t, lastRelease)
	w := newWorld(t)
	s := newSample(t, 16<<20, nil)
	c, client := addCluster(t, w, "one", 2)
	i := newInstallation(t, c, client)
	i.prepare()
	importReader(t, c.Nodes...)
	for _, n := range c.Nodes {
		must(t, n.Import(within(t), filepath.Join(old, "bin/shoal-image.tar")))
	}
	s.secrets(i)
	i.apply(brokenClass) // the built-in registry gets no volume from it
	values := i.file(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"}, "hub": map[string]any{"reach": s.reach},
		"mirror": map[string]any{"upstreams": []any{map[string]any{"name": hangzhouHost, "address": s.reach[hangzhouHost], "secret": "pull"}}},
	})
	i.helm(lastVersion, "install", "shoal", filepath.Join(old, "charts/shoal"), room, "--values", values)
	i.apply(preloaded("v1"))
	i.awaitPreloaded("qwen-v1")
	server := reader("server", c.Nodes[0].Name, claim("qwen-v1"))
	server.Spec.Containers[0].Args = []string{"reread", "/model"}
	server = run(t, client, server, false)
	firstFiles := i.inodes("qwen-v1")

	models := map[string]*sample{"v1": s}
	for k, step := range []struct {
		version string
		args    []string
	}{
		{charts.Version(), []string{"upgrade", "shoal", "charts/shoal", "--reset-then-reuse-values"}},
		{lastVersion, []string{"rollback", "shoal", "1"}},
		{charts.Version(), []string{"upgrade", "shoal", "charts/shoal", "--reset-values", room, "--values", values}},
	} {
		tag := fmt.Sprint("v", k+2)
		transfer := s.startTransfer(i, tag)
		models[tag] = transfer.model
		i.helm(step.version, step.args...)
		transfer.finish()

		if now := i.inodes("qwen-v1"); now != firstFiles {
			t.Errorf("%v: the files of the first model were replaced:\n%s", step.args, difference(firstFiles, now))
		}
		for node, bytes := range i.received("qwen-v1") {
			if bytes > 0 {
				t.Errorf("%v: %s fetched %d bytes of the first model again", step.args, node, bytes)
			}
		}
		for tag, model := range models {
			i.holds(model, "qwen-"+tag)
		}
		transfer.model.reads(t, client, reader("new-"+tag, c.Nodes[1].Name, claim("qwen-"+tag)))
	}

	// The Pod ends at the first read error or changed byte.
	state := i.run("kubectl", "get", "pod", server.Name, "--output=jsonpath={.metadata.uid} {.status.phase} {.status.containerStatuses[0].restartCount}")
	if want := string(server.UID) + " Running 0"; state != want {
		t.Fatalf("the Pod is %q, want %q\n%s", state, want, describe(client, server))
	}
	read := logs(t, client, server)
	for name, content := range s.files {
		if !strings.Contains(read, fmt.Sprintf("%x %s\n", sha256.Sum256(content), name)) {
			t.Errorf("the Pod does not read %s as it is", name)
		}
	}
	t.Logf("the Pod read the first model %d times without an error", strings.Count(read, "the same\n"))
}

// helm runs a command of helm, and waits until all Pods of Shoal have a version.
func (i *installation) helm(version string, args ...string) {
	i.t.Helper()
	i.run(append(append([]string{"helm"}, args...), "--namespace", shoalNS, "--wait", "--timeout=5m")...)
	i.runs(version)
}

func (i *installation) awaitPreloaded(name string) {
	i.t.Helper()
	for _, condition := range []string{"Ready", "Preloaded"} {
		i.run("kubectl", "wait", "--for=condition="+condition, "mdist/"+name, "--timeout=3m")
	}
}

// runs waits until all Pods of Shoal have the image of a version.
func (i *installation) runs(version string) {
	i.t.Helper()
	for _, workload := range []string{"daemonset/shoal-peer", "statefulset/shoal-mirror", "deployment/shoal-tracker", "deployment/shoal-controller"} {
		i.run("kubectl", "--namespace", shoalNS, "rollout", "status", workload, "--timeout=3m")
		if said := i.run("kubectl", "--namespace", shoalNS, "get", workload, "--output=jsonpath={..containers[0].image}"); !strings.HasSuffix(said, ":"+version) {
			i.t.Fatalf("%s runs %s, want %s", workload, said, version)
		}
	}
}

// inodes returns the inode and the modification time of each file of a model on each node.
func (i *installation) inodes(model string) (all string) {
	i.t.Helper()
	for _, n := range i.cluster.Nodes {
		out, err := n.Run(within(i.t), "/bin/sh", "-ec", "stat --format='%n %i %y' /var/lib/shoal/models/by-name/default."+model+"/*")
		if err != nil {
			i.t.Fatalf("%v: %s", err, out)
		}
		all += n.Name + "\n" + out
	}
	return all
}

// heldTransfer is a model of which the registry holds back the last shard.
type heldTransfer struct {
	model  *sample
	finish func() // lets the registry send it, and checks that only this shard is still transferred
}

// startTransfer distributes a new version, and returns when all nodes have three of its four shards.
func (s *sample) startTransfer(i *installation, tag string) heldTransfer {
	t, name := i.t, "qwen-"+tag
	t.Helper()
	const shard, held = 17 << 20, 18 << 20 // the registry knows the held shard by its size
	model := &sample{files: map[string][]byte{}}
	for k, size := range []int{shard, shard, shard, held} {
		file, content := fmt.Sprintf("model-%d.safetensors", k), make([]byte, size)
		_, _ = rand.NewChaCha8(sha256.Sum256([]byte(tag + file))).Read(content) // never fails
		model.files[file] = content
		s.oss.Put(sampleBucket, "qwen3-8b/"+tag+"/"+file, osstest.Bytes(content))
	}
	release := s.holdBlobs(hangzhouHost, held)
	t.Cleanup(release)
	i.apply(preloaded(tag))
	i.awaitReceived(name, 3*shard)
	return heldTransfer{model, func() {
		t.Helper()
		release()
		i.awaitReceived(name, held) // Preloaded does not wait for a peer that has not reported since its restart
		i.awaitPreloaded(name)
		got := i.received(name)
		for _, n := range i.cluster.Nodes {
			t.Logf("%s: %s lacked %d MiB, and has received %.1f MiB since its restart", name, n.Name, held>>20, float64(got[n.Name])/(1<<20))
			if got[n.Name] < held || got[n.Name] >= held+shard {
				t.Errorf("%s: %s has received %d bytes since its restart, and lacked %d", name, n.Name, got[n.Name], held)
			}
		}
	}}
}

// awaitReceived waits until each peer has received at least size bytes of a model since its start.
func (i *installation) awaitReceived(model string, size int64) {
	i.t.Helper()
	err := until(within(i.t), func(context.Context) error {
		got, err := i.tryReceived(model)
		for _, n := range i.cluster.Nodes {
			if got[n.Name] < size {
				return fmt.Errorf("the nodes have %v of %s (%w)", got, model, err)
			}
		}
		return nil
	})
	if err != nil {
		i.t.Fatalf("%v\n%s", err, i.state())
	}
}

// holdBlobs lets the registry of host hold back blobs of at least size bytes, until release is called. The packer
// still gets the header of a shard, which is shorter than a piece.
func (s *sample) holdBlobs(host string, size int64) (release func()) {
	gate := make(chan struct{})
	s.fault.Store(new(func(r *http.Request) registryserver.Fault {
		if fmt.Sprint("http://", r.Context().Value(http.LocalAddrContextKey)) != s.reach[host] {
			return registryserver.Fault{}
		}
		_, hex, isBlob := strings.Cut(r.URL.Path, "/blobs/sha256:")
		var first, last int64
		_, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last)
		if isHeader := err == nil && last-first < 64<<10; !isBlob || r.Method != http.MethodGet || isHeader {
			return registryserver.Fault{}
		}
		info, err := os.Stat(filepath.Join(s.registryDir[host], "docker/registry/v2/blobs/sha256", hex[:2], hex, "data"))
		if err != nil || info.Size() < size {
			return registryserver.Fault{}
		}
		return registryserver.Fault{Wait: gate}
	}))
	return sync.OnceFunc(func() { close(gate) })
}

package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	// frozenStall is what the manual promises for a pull whose peer freezes.
	frozenStall = 120 * time.Second
	frozenLayer = 32 << 20
)

// TestFrozenPeer: a stopped process keeps its connections open, and ignores SIGTERM. The kubelet kills it after its
// liveness probe has failed, and containerd then gets the rest of the image.
func TestFrozenPeer(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	t.Parallel() // its subtests queue behind other tests, which start only when no sequential test runs
	t.Run("BeforeLayer", func(t *testing.T) { testFrozenPeer(t, 0) })
	t.Run("WithinLayer", func(t *testing.T) { testFrozenPeer(t, frozenLayer/2) })
}

// testFrozenPeer freezes the peer when the mirror has got the first heldAt bytes of a layer.
func testFrozenPeer(t *testing.T, heldAt int64) {
	overlap(t)
	w := newWorld(t)
	registry, err := w.AddRegistry(t.Context(), "registry", cluster.RegistryOptions{})
	must(t, err)
	c, client := addCluster(t, w, "one", 1)
	n := c.Nodes[0]
	must(t, n.Trust(within(t), registry))
	data, repo := randomFile(t, 1, frozenLayer), repository(t, registry, "team/app:v1", "", "")
	image := cluster.Image{
		Entrypoint: []string{"/testapp"},
		Layers:     []cluster.Files{{"data/file": data}, {"testapp": buildProgram(t, "./testapp")}},
	}
	_, _, err = image.Push(within(t), repo)
	must(t, err)
	link := holdLayer(t, registry, firstLayer(t, repo), heldAt)

	p := &platform{t: t, world: w, installation: newInstallation(t, c, client)}
	t.Cleanup(p.explainFailure)
	p.prepare()
	upstream := map[string]any{"name": registry.Host, "address": link.url}
	p.install(map[string]any{"mirror": map[string]any{"upstreams": []any{upstream}}})
	p.awaitMetric(n, "shoal_endpoint_containerd_configured", 1)

	pod := appPod("app", repo.Reference.String(), n.Name, "digests", "/data")
	create(t, client, pod)
	must(t, wait.PollEvery(within(t), 100*time.Millisecond, func(context.Context) error {
		if got := ingested(n, link.layer); !link.isAsked.Load() || got < heldAt/2 {
			return fmt.Errorf("containerd has %d bytes of the layer, and does not wait for the peer", got)
		}
		return nil
	}))
	must(t, syscall.Kill(processesOf(t, w, "peer")[0], syscall.SIGSTOP))
	frozen := time.Now()
	link.release()

	// The time until the image is there includes every stall.
	must(t, wait.PollEvery(within(t), 500*time.Millisecond, func(ctx context.Context) error {
		now, err := client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		if err == nil && now.Status.Phase == corev1.PodPending {
			return errors.New(describe(client, pod))
		}
		return err
	}))
	took := time.Since(frozen).Round(time.Second)
	t.Logf("the Pod has started %v after the peer froze", took)
	if took > frozenStall {
		t.Errorf("want at most %v\n%s", frozenStall, describe(client, pod))
	}
	content, err := os.ReadFile(data)
	must(t, err)
	awaitPod(t, client, pod, true)
	p.expect(logs(t, client, pod), fmt.Sprintf("%x file\n", sha256.Sum256(content)))

	// The node gets a working peer again.
	p.run("kubectl", "wait", "--namespace", shoalNS, "pod", "--selector=app.kubernetes.io/component=peer",
		"--for=jsonpath={.status.containerStatuses[0].restartCount}=1", "--timeout=2m")
	p.awaitMetric(n, "shoal_endpoint_containerd_configured", 1)
}

func firstLayer(t *testing.T, repo *remote.Repository) digest.Digest {
	t.Helper()
	_, raw, err := oras.FetchBytes(within(t), repo, repo.Reference.Reference, oras.DefaultFetchBytesOptions)
	must(t, err)
	var manifest ocispec.Manifest
	must(t, json.Unmarshal(raw, &manifest))
	return manifest.Layers[0].Digest
}

// heldLink is the mirror's way to a registry.
type heldLink struct {
	url     string
	layer   digest.Digest
	isAsked atomic.Bool // for the bytes of the layer
	release func()
}

// holdLayer returns a link that sends the bytes of a layer from the offset `at` only after release.
func holdLayer(t *testing.T, registry *cluster.Registry, layer digest.Digest, at int64) *heldLink {
	t.Helper()
	gate := make(chan struct{})
	link := &heldLink{layer: layer, release: sync.OnceFunc(func() { close(gate) })}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: registry.Host})
	server := &httptest.Server{Listener: new(sample).listen(t), Config: &http.Server{}}
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, layer.String()) {
			var from int64
			_, _ = fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &from) // without a range, it is 0
			link.isAsked.Store(true)
			w = faults.Fault{At: max(0, at-from), Wait: gate}.Apply(w, r)
		}
		proxy.ServeHTTP(w, r)
	})
	server.Start()
	t.Cleanup(server.Close)
	t.Cleanup(link.release)
	link.url = server.URL
	return link
}

// ingested returns how many bytes containerd has of a layer that it is pulling.
func ingested(n *cluster.Node, layer digest.Digest) int64 {
	refs, _ := filepath.Glob(n.Proc("root/var/lib/containerd/io.containerd.content.v1.content/ingest/*/ref"))
	for _, ref := range refs {
		name, _ := os.ReadFile(ref) // files come and go
		info, err := os.Stat(filepath.Join(filepath.Dir(ref), "data"))
		if err == nil && strings.Contains(string(name), layer.Encoded()) {
			return info.Size()
		}
	}
	return 0
}

package mirror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/mirror/internal/fill"
)

// TestDesiredModelsComeFirst: a desired model gets room even if clients keep other blobs in use, or other blobs
// arrive slowly.
func TestDesiredModelsComeFirst(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Quota = 20 * mib })
	read, _ := r.push(6 * mib)
	slow, _ := r.push(6 * mib)
	wanted, blob := r.push(14 * mib)
	if err := r.mirror.store.Pin(wanted, "beijing-1/qwen"); err != nil {
		t.Fatal(err)
	}
	repo := Repository{Upstream: "reg.example.com", Name: repoName}
	reader, err := r.mirror.Blob(wait.Context(t), repo, read)
	if err != nil {
		t.Fatal(err)
	}
	if err := reader.Wait(wait.Context(t), reader.Size()); err != nil {
		t.Fatal(err)
	}
	cut := make(chan error, 1)
	blocked, unblock := io.Pipe()
	go func() {
		defer reader.Close()
		cut <- reader.CopyRange(wait.Context(t), unblock, 0, reader.Size())
	}()
	if _, err := blocked.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	gate := make(chan struct{})
	t.Cleanup(func() { close(gate) })
	r.setFault(func(req *http.Request) registryserver.Fault {
		if req.Method == http.MethodGet && strings.HasSuffix(req.URL.Path, slow.String()) {
			return registryserver.Fault{Wait: gate}
		}
		return registryserver.Fault{}
	})
	arriving, err := r.mirror.Blob(wait.Context(t), repo, slow)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = arriving.Wait(wait.Context(t), 0) // the error says that it was evicted
		arriving.Close()
	}()
	go io.Copy(io.Discard, blocked)
	if got := r.get(blobPath(wanted)); !bytes.Equal(got.body, blob) {
		t.Errorf("the desired model: %d %.200s %v", got.status, got.body, got.err)
	}
	if err := wait.Receive(t, "the reader ends", cut); err != nil && !errors.Is(err, fill.ErrMadeRoom) {
		t.Errorf("the reader's end: %v", err)
	}
	unblock.Close()
}

// TestLimitsHold: the mirror removes blobs when the quota was reduced, without a request for a new blob.
func TestLimitsHold(t *testing.T) {
	r := newRig(t)
	cfg := Config{Dir: t.TempDir(), Upstreams: []Upstream{r.upstreamConfig()}, Retry: testRetry()}
	first, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- first.Run(ctx) }()
	for range 3 {
		d, _ := r.push(4 * mib)
		b, err := first.Blob(wait.Context(t), Repository{Upstream: "reg.example.com", Name: repoName}, d)
		if err != nil {
			t.Fatal(err)
		}
		if err := b.Wait(wait.Context(t), b.Size()); err != nil {
			t.Fatal(err)
		}
		b.Close()
	}
	stop()
	if err := errors.Join(wait.Receive(t, "the server stops", done), first.Close()); err != nil {
		t.Fatal(err)
	}
	cfg.Quota = 10 * mib
	r.start(cfg)
	if err := r.mirror.blobs.EnforceLimits(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
	if blobs := r.mirror.store.Blobs(); len(blobs) != 2 {
		t.Errorf("%d blobs of 4 MiB are left, with a quota of 10 MiB", len(blobs))
	}
}

func TestManifestQuota(t *testing.T) {
	for quota, want := range map[int64]int64{0: 2 << 30, 100 << 20: 10 << 20, 1 << 40: 2 << 30} {
		if got := manifestQuota(quota); got != want {
			t.Errorf("a quota of %d bytes leaves %d for manifests, want %d", quota, got, want)
		}
	}
}

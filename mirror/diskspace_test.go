package mirror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/registryserver"
)

// TestManifestsAreBounded: manifests do not fill the disk, and one that is in use stays.
func TestManifestsAreBounded(t *testing.T) {
	const limit = 1 * mib
	s, err := openManifestStore(t.TempDir(), 2*limit) // half of it is for notes
	if err != nil {
		t.Fatal(err)
	}
	save := func(content []byte) digest.Digest {
		t.Helper()
		d := digest.FromBytes(content)
		if err := s.saveManifest(Manifest{Digest: d, Content: content}); err != nil {
			t.Fatal(err)
		}
		return d
	}
	used := save([]byte("{}"))
	for i := range byte(100) {
		past := time.Now().Add(-time.Hour)
		if err := os.Chtimes(filepath.Join(s.manifestsDir, used.Encoded()), past, past); err != nil {
			t.Fatal(err)
		}
		if _, err := s.readManifest(used); err != nil {
			t.Fatalf("after %d others, a manifest that is in use is gone: %v", i, err)
		}
		save(append(make([]byte, limit/10), i))
	}
	var sum int64
	files, err := os.ReadDir(s.manifestsDir)
	for _, f := range files {
		info, infoErr := f.Info()
		err = errors.Join(err, infoErr)
		sum += info.Size()
	}
	if err != nil || sum > limit || sum < limit/2 {
		t.Errorf("%d files take %d bytes of %d, %v", len(files), sum, limit, err)
	}
}

// TestNotesAreBounded: a registry can claim to have any number of blobs, but the number of notes about them is limited.
func TestNotesAreBounded(t *testing.T) {
	s, err := openManifestStore(t.TempDir(), 200*minFileSize)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 1000 {
		if err := s.noteReadable(objectKey{Repository{Upstream: "evil.example.com"}, itoa(int64(i))}, mib); err != nil {
			t.Fatal(err)
		}
	}
	files, err := os.ReadDir(s.notesDir)
	if err != nil || len(files) > 100 || len(files) < 50 {
		t.Errorf("%d notes, %v", len(files), err)
	}
}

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
	reader, err := r.mirror.Blob(t.Context(), repo, read)
	if err != nil {
		t.Fatal(err)
	}
	if err := reader.Wait(t.Context(), reader.Size()); err != nil {
		t.Fatal(err)
	}
	cut := make(chan error, 1)
	blocked, unblock := io.Pipe()
	go func() {
		defer reader.Close()
		cut <- reader.CopyRange(t.Context(), unblock, 0, reader.Size())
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
	arriving, err := r.mirror.Blob(t.Context(), repo, slow)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = arriving.Wait(t.Context(), 0) // the error is errMadeRoom
		arriving.Close()
	}()
	go io.Copy(io.Discard, blocked)
	if got := r.get(blobPath(wanted)); !bytes.Equal(got.body, blob) {
		t.Errorf("the desired model: %d %.200s %v", got.status, got.body, got.err)
	}
	if err := <-cut; err != nil && !errors.Is(err, errMadeRoom) {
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
		b, err := first.Blob(t.Context(), Repository{Upstream: "reg.example.com", Name: repoName}, d)
		if err != nil {
			t.Fatal(err)
		}
		if err := b.Wait(t.Context(), b.Size()); err != nil {
			t.Fatal(err)
		}
		b.Close()
	}
	stop()
	if err := errors.Join(<-done, first.Close()); err != nil {
		t.Fatal(err)
	}
	cfg.Quota = 10 * mib
	r.start(cfg)
	if err := r.mirror.enforceLimits(t.Context()); err != nil {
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

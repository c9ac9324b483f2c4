package publish_test

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// Layers that were copied ahead are not sent again, and no tag names them until the image is complete.
func TestCopyAhead(t *testing.T) {
	t.Parallel()
	from, to := newServer(t, nil).open("models/golden"), newServer(t, nil).open("eu/golden")
	tree := usualTree()
	var mu sync.Mutex
	var finished []ocispec.Descriptor
	packed, err := publish.Pack(wait.Context(t), publish.PackConfig{
		Source: newDir(t, writeTree(t, tree), ""), Target: from, Tag: "v1", AllowIncomplete: true,
		Finished: func(l ocispec.Descriptor) {
			mu.Lock()
			defer mu.Unlock()
			finished = append(finished, l)
		},
	})
	if err != nil || len(finished) != len(packed.Image.Layers) {
		t.Fatalf("%d layers have finished: %v", len(finished), err)
	}
	var waits atomic.Int64
	cfg := publish.CopyConfig{From: from, To: to, Tag: "v1", ToTag: "v1", StateDir: t.TempDir(), Wait: func(context.Context) error {
		waits.Add(1)
		return nil
	}}
	if err := publish.CopyAhead(wait.Context(t), cfg, slices.Values(finished)); err != nil || waits.Load() < int64(len(finished)) {
		t.Fatalf("Wait was called %d times for %d layers: %v", waits.Load(), len(finished), err)
	}
	checkNoTag(t, to, "v1")
	if copied := mustCopy(t, cfg); copied.BytesPresent != packed.Image.Size() {
		t.Errorf("%d of the layers' %d bytes were there", copied.BytesPresent, packed.Image.Size())
	}
	checkPulled(t, to, "v1", tree)
}

// A large file is read in ranges, unless the registry would send all of it for each of them.
func TestLargeFileIsPulledInRanges(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	content := make([]byte, 70<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	tree, s := map[string][]byte{"weights.bin": content}, newServer(t, nil)
	repo := s.open("models/large")
	layer := packTree(t, repo, "v1", tree).Image.Layers[0].Digest.String()
	// Ranges have up to 16 MiB if they arrive quickly, and as little as 256 KiB among many slow connections.
	for ignoresRanges, want := range map[bool]struct{ least, most int64 }{false: {1 + 5, 1 + 70*4 + 1}, true: {1 + 1, 1 + 1}} {
		var requests atomic.Int64
		s.set(func(r *http.Request) registryserver.Fault {
			if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, layer) {
				requests.Add(1)
				if ignoresRanges {
					r.Header.Del("Range")
				}
			}
			return registryserver.Fault{}
		})
		checkPulled(t, repo, "v1", tree)
		if got := requests.Load(); got < want.least || got > want.most {
			t.Errorf("the registry ignores ranges: %t; %d requests, want %+v", ignoresRanges, got, want)
		}
	}
}

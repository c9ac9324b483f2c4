package server

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func (f *fixture) wantShards(n int64) {
	f.t.Helper()
	f.collect()
	if size := f.stored(); size < n*f.shardSize() || size > n*(f.shardSize()+1<<18) {
		f.t.Fatalf("the registry stores %d bytes, want %d shards", size, n)
	}
}

// TestDeletionFreesSpace: layers go with the last image that has them, in any repository.
func TestDeletionFreesSpace(t *testing.T) { inBothStorages(t, testDeletionFreesSpace) }

func testDeletionFreesSpace(t *testing.T, f *fixture) {
	first := f.push("a", "v1", 1, 2)
	signature, err := oras.PackManifest(wait.Context(t), f.open("hub", "a/model"), oras.PackManifestVersion1_1, "application/vnd.example.signature",
		oras.PackManifestOptions{Subject: &first.Image.Index})
	must(t, err)
	f.push("a", "v2", 2, 3)
	f.push("b", "v1", 3)
	f.wantShards(3)
	f.wantManifest(signature, true)

	f.untag("a/model", "v1")
	f.wantShards(2)
	f.wantManifest(signature, false)
	f.wantManifest(first.Image.Index, false)
	f.isComplete("a/model", "v2")

	f.untag("a/model", "v2")
	f.restart() // before the collection
	f.wantShards(1)
	f.isComplete("b/model", "v1")
	f.untag("b/model", "v1")
	f.wantShards(0)
	if names, err := f.server.Load().layout.repositories(t.Context()); err != nil || len(names) > 0 {
		t.Errorf("repositories are left: %v, %v", names, err)
	}
}

func (f *fixture) wantManifest(desc ocispec.Descriptor, want bool) {
	f.t.Helper()
	if there, err := f.open("hub", "a/model").Exists(wait.Context(f.t), desc); err != nil || there != want {
		f.t.Errorf("the registry has the manifest: %t, want %t (%v)", there, want, err)
	}
}

// TestCollectionDuringUpload: a collection before each request of an upload takes nothing from it, even if the image
// whose layer it reuses is deleted.
func TestCollectionDuringUpload(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newFixture(t)
	f.inChunks = true
	f.push("a", "v1", 1)
	f.push("b", "v1", 2, 4)
	var reserved atomic.Bool
	f.before.Store(new(func(r *http.Request) {
		if reserved.Load() {
			for _, name := range []string{"a/model", "b/model"} {
				for _, tag := range []string{"v1", "v1-modelpack"} {
					_ = os.RemoveAll(filepath.Join(f.dir, layout{}.in(name, tagsDir), tag))
				}
				f.server.Load().noteChange(name)
			}
			f.server.Load().noteGarbage()
			f.collect()
		}
		reserved.CompareAndSwap(false, strings.Contains(r.URL.Path, registry.ReservationsPath))
	}))
	result := f.push("a", "v2", 1, 2, 3)
	f.before.Store(nil)
	if result.LayersReused != 1 || result.BytesSent > 2*shard+1<<18 {
		t.Errorf("%d layers were reused, and %d bytes sent", result.LayersReused, result.BytesSent)
	}
	f.wantShards(3)
	f.isComplete("a/model", "v2")
}

// interrupt starts an upload of two shards, and ends it after the first one.
func (f *fixture) interrupt(dir, state string) {
	f.t.Helper()
	f.inChunks = true
	ctx, stop := context.WithCancel(f.t.Context())
	defer stop()
	f.before.Store(new(func(r *http.Request) {
		if r.Method == http.MethodPatch && f.stored() >= shard && strings.HasPrefix(r.Header.Get("Content-Range"), "0-") {
			stop()
			panic(http.ErrAbortHandler)
		}
	}))
	defer f.before.Store(nil)
	if _, err := pack(ctx, dir, f.open("a@v1", "a/model"), "v1", state); err == nil {
		f.t.Fatal("the upload was not interrupted")
	}
}

// TestInterruptedUpload: it keeps its progress and its space, also after a restart, and needs no room twice.
func TestInterruptedUpload(t *testing.T) {
	t.Parallel()
	f, dir, state := newFixture(t), newModel(t, 1, 2), t.TempDir()
	f.capacity.Store(2*shard + 1<<20)
	f.interrupt(dir, state)
	f.restart()
	f.wantShards(1)
	if err := f.open("b@v1", "b/model").Reserve(wait.Context(t), "v1", shard/2); registry.StatusOf(err) != http.StatusInsufficientStorage {
		t.Errorf("another upload gets the reserved space: %v", err)
	}
	result, err := pack(wait.Context(t), dir, f.open("a@v1", "a/model"), "v1", state)
	must(t, err)
	if result.BytesSent > shard+1<<18 {
		t.Errorf("%d bytes were sent", result.BytesSent)
	}
	f.isComplete("a/model", "v1")
}

func TestAbandonedUpload(t *testing.T) { inBothStorages(t, testAbandonedUpload) }

func testAbandonedUpload(t *testing.T, f *fixture) {
	f.interrupt(newModel(t, 1, 2), "")
	must(t, f.open("hub", "a/model").EndReservation(wait.Context(t), "v1"))
	f.wantShards(0)

	f.interrupt(newModel(t, 1, 2), "")
	for _, c := range []struct {
		after  time.Duration
		shards int64
	}{{reservationTime - time.Hour, 1}, {reservationTime + time.Hour, 0}} {
		f.server.Load().tidy(t.Context(), time.Now().Add(c.after))
		f.wantShards(c.shards)
	}
}

// TestAbandonedRecord: a hub that dies while it writes a record does not keep garbage for a day.
func TestAbandonedRecord(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.interrupt(newModel(t, 1, 2), "")
	repo := f.open("hub", "a/model")
	must(t, repo.Reserve(wait.Context(t), builtin.RecordTag("a"), 0))
	must(t, repo.EndReservation(wait.Context(t), "v1"))
	f.wantShards(1)
	f.server.Load().tidy(t.Context(), time.Now().Add(tidyInterval))
	f.wantShards(0)
}

func TestModelThatDoesNotFit(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.inChunks = true
	f.capacity.Store(shard + shard/2)
	_, err := pack(wait.Context(t), newModel(t, 1, 2), f.open("a@v1", "a/model"), "v1", "")
	for _, want := range []string{"the built-in registry: the model needs 32", "room for 24MiB", "registry.storage.size", "registry.keepFree"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in: %v", want, err)
		}
	}
	f.wantShards(0)

	f.push("a", "v1", 1)
	f.untag("a/model", "v1")
	f.collect()
	f.push("b", "v1", 2) // in the space of the deleted one
}

// TestUnannouncedBytes: a client that sends more than it has announced cannot fill the disk.
func TestUnannouncedBytes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.capacity.Store(4 << 20)
	repo := f.open("a@v1", "a/model")
	location, err := repo.StartUpload(wait.Context(t))
	must(t, err)
	if _, err := repo.UploadChunk(wait.Context(t), location, 0, make([]byte, 5<<20)); err == nil {
		t.Error("a chunk was stored that does not fit")
	}
	req, err := http.NewRequestWithContext(wait.Context(t), http.MethodPatch, location, io.LimitReader(rand.Reader, 64<<20))
	must(t, err)
	req.SetBasicAuth("a@v1", "right")
	if resp, err := repo.Transport().RoundTrip(req); err == nil {
		resp.Body.Close()
	}
	if size := f.stored(); size < 4<<20 || size > 4<<20+2*guardStep {
		t.Errorf("the registry stores %d bytes", size)
	}
}

func TestReservationsAreBounded(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	repo := f.open("hub", "a/model")
	for i := range maxReservations + 1 {
		if err := repo.Reserve(wait.Context(t), fmt.Sprint(i), 0); (err != nil) != (i == maxReservations) {
			t.Fatalf("reservation %d: %v", i, err)
		}
	}
	must(t, repo.Reserve(wait.Context(t), "0", 1))
	must(t, f.open("b@v1", "b/model").Reserve(wait.Context(t), "v1", 1))
}

// TestManifestWithoutLink: the layers of an image stay if the link of its index is lost.
func TestManifestWithoutLink(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	index := f.push("a", "v1", 1).Image.Index.Digest
	must(t, f.open("hub", "a/model").Untag(wait.Context(t), "v1"+modelPackSuffix))
	f.collect()
	must(t, os.RemoveAll(filepath.Join(f.dir, layout{}.in("a/model", revisionsDir), "sha256", index.Encoded())))
	f.restart()
	f.wantShards(1)
}

// TestDamagedRepository: it keeps its blobs, and the space of others is freed all the same.
func TestDamagedRepository(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	image := f.push("a", "v1", 1).Image
	f.push("b", "v1", 2)
	must(t, os.WriteFile(f.dir+layout{}.blob(image.Index.Digest), []byte("{"), 0o600))
	f.server.Load().noteChange("a/model")
	f.untag("b/model", "v1")
	f.wantShards(1)
	if !f.server.Load().collectFailed.Load() {
		t.Error("the damage was not noticed")
	}
}

package store_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// rawSpecs describes the files of a layer as a draft does.
func rawSpecs(l storetest.Layer) (specs []store.Spec) {
	for _, f := range l.Files {
		specs = append(specs, store.Spec{Digest: f.SHA256, Size: f.Size})
	}
	return specs
}

func fetchRaw(t *testing.T, s *store.Store, content []byte) {
	t.Helper()
	b := create(t, s, store.Spec{Digest: digest.FromBytes(content), Size: int64(len(content))})
	for i := range b.NumPieces() {
		off := int64(i) * b.PieceLength()
		if _, err := b.WriteAt(content[off:min(off+b.PieceLength(), b.Size())], off); err != nil {
			t.Fatal(err)
		}
		if err := b.MarkPiece(i); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.VerifyDigest(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
	closeBlob(t, b)
}

func relink(t *testing.T, s *store.Store, specs ...store.Spec) int64 {
	t.Helper()
	size, err := s.Relink(wait.Context(t), specs, func() bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	return size
}

func headroom(t *testing.T, s *store.Store) int64 {
	t.Helper()
	room, err := s.Headroom()
	if err != nil {
		t.Fatal(err)
	}
	return room
}

// TestRelinkMakesLayer: the quota has room for one copy, and the layer outlasts the raw blobs and a restart.
func TestRelinkMakesLayer(t *testing.T) {
	l := small(t, 1)
	cfg := store.Config{Dir: t.TempDir(), Quota: l.Size * 3 / 2}
	s := open(t, cfg)
	for i := range l.Files {
		if got := relink(t, s, spec(l)); got != 0 {
			t.Fatalf("%d bytes were made of %d files", got, i)
		}
		fetchRaw(t, s, l.File(i))
	}
	if got := relink(t, s, spec(l)); got != l.Size || headroom(t, s) < 0 {
		t.Fatalf("%d of %d bytes, and room for %d more", got, l.Size, headroom(t, s))
	}
	for _, raw := range rawSpecs(l) {
		if err := s.RemoveBlob(raw.Key()); err != nil {
			t.Fatal(err)
		}
	}
	s = reopen(t, s, cfg)
	b := create(t, s, spec(l))
	if err := b.VerifyDigest(wait.Context(t)); !b.Complete() || err != nil {
		t.Fatalf("complete: %t, %v", b.Complete(), err)
	}
	closeBlob(t, b)
	checkFiles(t, makeAvailable(t, s, "m", l), l)
}

// TestRelinkIsInterrupted: the model is replaced as soon as the store knows of its new blob.
func TestRelinkIsInterrupted(t *testing.T) {
	l := small(t, 1)
	for range 20 {
		s := open(t, store.Config{})
		for i := range l.Files {
			fetchRaw(t, s, l.File(i))
		}
		before := len(s.Blobs())
		ctx, interrupt := context.WithCancel(wait.Context(t))
		go func() {
			defer interrupt()
			for ctx.Err() == nil && len(s.Blobs()) == before {
				runtime.Gosched()
			}
		}()
		_, _ = s.Relink(ctx, []store.Spec{spec(l)}, func() bool { return true }) // it may or may not notice
		interrupt()
		relink(t, s, spec(l))
		b := create(t, s, spec(l))
		if !b.Complete() {
			t.Fatal("the layer has to be fetched")
		}
		closeBlob(t, b)
	}
}

func TestRelinkMakesRawBlobs(t *testing.T) {
	l, s := small(t, 1), open(t, store.Config{})
	fetch(t, s, l)
	relink(t, s, rawSpecs(l)...)
	for i, raw := range rawSpecs(l) {
		b := create(t, s, raw)
		got := make([]byte, raw.Size)
		if _, err := b.ReadAt(got, 0); raw.Size > 0 && (err != nil || !b.Verified() || !bytes.Equal(got, l.File(i))) {
			t.Errorf("%s: verified: %t, %v", l.Files[i].Path, b.Verified(), err)
		}
		closeBlob(t, b)
	}
}

// TestRelinkHashes: a file table claims the sha256 of a file that it does not have.
func TestRelinkHashes(t *testing.T) {
	sizes := map[string]int64{"model.bin": 700_000}
	honest, liar := storetest.NewLayer(t, 1, sizes), storetest.NewLayer(t, 2, sizes)
	liar.Files[0].SHA256 = honest.Files[0].SHA256

	s := open(t, store.Config{})
	fetchRaw(t, s, honest.File(0))
	if got := relink(t, s, spec(liar)); got != 0 {
		t.Errorf("the false layer has got %d bytes of the file", got)
	}
	s = open(t, store.Config{})
	fetch(t, s, liar)
	if got := relink(t, s, rawSpecs(honest)...); got != 0 {
		t.Errorf("the file has got %d bytes of the false layer", got)
	}
}

// TestMoveCache: a folder that is open, as a mounted one is, keeps its files when the first model is removed.
func TestMoveCache(t *testing.T) {
	l, s := small(t, 1), open(t, store.Config{})
	fetch(t, s, l)
	makeAvailable(t, s, "first", l)
	makeAvailable(t, s, "second", l)
	if moved, err := s.MoveCache(t.Context(), "volume", manifest("first"), manifest("second")); moved || err != nil {
		t.Fatalf("without a cache: %t, %v", moved, err)
	}
	const commit = "0123456789012345678901234567890123456789"
	dir, err := s.MakeCache(t.Context(), manifest("first"), "volume", clientcache.Cache{HuggingFaceName: "o/m", Commit: commit})
	if err != nil {
		t.Fatal(err)
	}
	mount, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer mount.Close()
	if moved, err := s.MoveCache(t.Context(), "volume", manifest("first"), manifest("second")); !moved || err != nil {
		t.Fatalf("moved: %t, %v", moved, err)
	}
	if err := s.RemoveModel(manifest("first")); err != nil {
		t.Fatal(err)
	}
	for i, f := range l.Files {
		if got, err := mount.ReadFile(filepath.Join("models--o--m/snapshots", commit, f.Path)); err != nil || !bytes.Equal(got, l.File(i)) {
			t.Errorf("%s: %d bytes, %v", f.Path, len(got), err)
		}
	}
}

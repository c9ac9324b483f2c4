package store_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(crashDir); dir != "" {
		crashChild(dir, os.Getenv(crashRole))
		return
	}
	goleak.VerifyTestMain(m)
}

func open(t *testing.T, cfg store.Config) *store.Store {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = t.TempDir()
	}
	s, err := store.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		makeWritable(t, cfg.Dir)
	})
	return s
}

// makeWritable makes folders writable, so that t.TempDir can delete them if the tests do not run as
// root.
func makeWritable(t *testing.T, dir string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			err = os.Chmod(path, 0o755)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

func reopen(t *testing.T, s *store.Store, cfg store.Config) *store.Store {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return open(t, cfg)
}

// small returns a layer with five pieces. One file is in several pieces, others are empty or tiny,
// and some names are unusual.
func small(t testing.TB, seed uint64) storetest.Layer {
	return storetest.NewLayer(t, seed, map[string]int64{
		"model.safetensors": 1<<20 + 12345, "a/empty": 0, "a/tiny": 3, "分词器 tokenizer.json": 700_000, "z/last.bin": 600_001,
	})
}

func spec(l storetest.Layer) store.Spec {
	return store.Spec{Digest: l.Digest, Size: l.Size, Root: l.Root, Hashes: l.HashLayer, Layer: &l.Layer}
}

func create(t *testing.T, s *store.Store, sp store.Spec) *store.Blob {
	t.Helper()
	b, err := s.CreateBlob(t.Context(), sp)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func closeBlob(t *testing.T, b interface{ Close() error }) {
	t.Helper()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
}

// put writes and marks pieces, by default all that are missing. It returns those that it has
// written.
func put(t *testing.T, b *store.Blob, l storetest.Layer, pieces ...int) []int {
	t.Helper()
	if pieces == nil {
		for i := range b.NumPieces() {
			if !b.Have(i) {
				pieces = append(pieces, i)
			}
		}
	}
	for _, i := range pieces {
		off, content := l.Piece(i)
		if _, err := b.WriteAt(content, off); err != nil {
			t.Fatal(err)
		}
		if err := b.MarkPiece(i); err != nil {
			t.Fatal(err)
		}
	}
	return pieces
}

// fetch writes a whole layer, verifies and closes it.
func fetch(t *testing.T, s *store.Store, l storetest.Layer) {
	t.Helper()
	b := create(t, s, spec(l))
	put(t, b, l)
	if err := b.VerifyDigest(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
	closeBlob(t, b)
}

func manifest(name string) digest.Digest { return digest.FromString("manifest of " + name) }

func makeAvailable(t *testing.T, s *store.Store, name string, layers ...storetest.Layer) string {
	t.Helper()
	m := store.Model{Name: name, Digest: manifest(name)}
	for _, l := range layers {
		m.Layers = append(m.Layers, l.Layer)
	}
	tree, err := s.MakeAvailable(t.Context(), m)
	if err != nil {
		t.Fatal(err)
	}
	return tree
}

func checkFiles(t *testing.T, tree string, l storetest.Layer) {
	t.Helper()
	for i, m := range l.Files {
		got, err := os.ReadFile(filepath.Join(tree, m.Path))
		if err != nil || !bytes.Equal(got, l.File(i)) {
			t.Errorf("%s: %d bytes, %v; want the %d of the layer", m.Path, len(got), err, m.Size)
		}
	}
}

func TestConformance(t *testing.T) {
	layer := small(t, 1)
	for name, sp := range map[string]store.Spec{
		"layout": spec(layer),
		"hashed": {Digest: layer.Digest, Size: layer.Size, Root: layer.Root, Hashes: layer.HashLayer},
		"raw":    {Digest: layer.Digest, Size: 9<<20 + 5},
	} {
		t.Run(name, func(t *testing.T) {
			storetest.Run(t, func(t *testing.T) storetest.Opened {
				b := create(t, open(t, store.Config{OpenFiles: 2}), sp)
				t.Cleanup(func() { closeBlob(t, b) })
				return storetest.Opened{Storage: b, Size: b.Size(), PieceLength: b.PieceLength()}
			})
		})
	}
}

func TestMakeAvailable(t *testing.T) {
	s, l := open(t, store.Config{}), small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	put(t, b, l, 4, 2, 0)
	if err := b.VerifyDigest(wait.Context(t)); !errors.Is(err, store.ErrIncomplete) {
		t.Errorf("finish of a part: %v", err)
	}
	if _, err := s.MakeAvailable(t.Context(), store.Model{Digest: manifest("m"), Layers: []model.Layer{l.Layer}}); !errors.Is(err, store.ErrIncomplete) {
		t.Errorf("make a part available: %v", err)
	}
	put(t, b, l)
	if b.Verified() {
		t.Error("verified before the whole was hashed")
	}
	if _, err := s.OpenVerified(t.Context(), l.Digest); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("open of a blob that is not verified: %v", err)
	}
	tree := makeAvailable(t, s, "qwen/qwen3:8b", l) // this needs all pieces, but not the sha256 of the layer
	checkFiles(t, tree, l)
	if err := b.VerifyDigest(wait.Context(t)); err != nil || !b.Verified() || b.HeldBytes() != l.Size {
		t.Errorf("verify: %v, verified %v, %d bytes", err, b.Verified(), b.HeldBytes())
	}
	checkFiles(t, filepath.Join(filepath.Dir(tree), "by-name", "qwen%2Fqwen3:8b"), l)

	r, err := s.OpenVerified(t.Context(), l.Digest)
	if err != nil {
		t.Fatal(err)
	}
	defer closeBlob(t, r)
	got, err := io.ReadAll(io.NewSectionReader(r, 0, r.Size()))
	if err != nil || !bytes.Equal(got, l.Bytes) {
		t.Errorf("the blob reads as %d other bytes, %v", len(got), err)
	}

	for i, m := range l.Files {
		info, err := os.Stat(filepath.Join(tree, m.Path))
		if err != nil || info.Mode() != 0o444 {
			t.Errorf("file %d: %v, %v", i, info, err)
		}
	}
	if info, err := os.Stat(filepath.Join(tree, "a")); err != nil || info.Mode().Perm() != 0o555 {
		t.Errorf("folder: %v, %v", info, err)
	}
	onDisk, err := b.AllocatedBytes()
	if limit := l.Size + 64<<10; err != nil || onDisk > limit { // blocks of 4 KiB, and the files that describe the blob
		t.Errorf("%d bytes on disk for %d, %v", onDisk, l.Size, err)
	}
}

func TestOneBlobPerKey(t *testing.T) {
	s, l := open(t, store.Config{}), small(t, 1)
	a, b := create(t, s, spec(l)), create(t, s, spec(l))
	if a != b {
		t.Error("two blobs for one key")
	}
	put(t, a, l, 1)
	closeBlob(t, a)
	if !b.Have(1) {
		t.Error("a piece was lost with its user")
	}
	put(t, b, l, 2)
	closeBlob(t, b)
	if err := b.Close(); err == nil {
		t.Error("a third Close of two users passes")
	}
	c := create(t, s, store.Spec{Digest: l.Digest, Size: l.Size, Root: l.Root, Layer: &l.Layer}) // the store has the hash layer
	defer closeBlob(t, c)
	if !c.Have(1) || !c.Have(2) || c.Have(3) {
		t.Errorf("bitmap %x after all were closed", c.Bitmap())
	}
}

// TestWrongManifest checks that the blobs of a wrong manifest are never used for another image.
func TestWrongManifest(t *testing.T) {
	s, truth := open(t, store.Config{}), small(t, 1)
	fetch(t, s, truth)
	tree := makeAvailable(t, s, "honest", truth)

	t.Run("root of other bytes", func(t *testing.T) {
		lie := small(t, 2)
		sp := spec(lie)
		lie.Digest = truth.Digest
		sp.Digest, sp.Layer = truth.Digest, &lie.Layer
		b := create(t, s, sp)
		defer closeBlob(t, b)
		put(t, b, lie)
		_, corrupt := errors.AsType[*store.CorruptError](b.VerifyDigest(wait.Context(t)))
		if !corrupt || b.Verified() || !b.Complete() {
			t.Errorf("corrupt %v, verified %v, complete %v", corrupt, b.Verified(), b.Complete())
		}
		if _, err := s.MakeAvailable(t.Context(), store.Model{Digest: manifest("lie"), Layers: []model.Layer{lie.Layer}}); err == nil {
			t.Error("it can be available once the lie is known")
		}
	})
	t.Run("other files for the same bytes", func(t *testing.T) {
		lie := truth
		lie.Layer.Files = slices.Clone(truth.Files)
		lie.Layer.Files[0].Path = "a/EMPTY"
		b := create(t, s, spec(lie))
		defer closeBlob(t, b)
		if b.Have(0) {
			t.Error("shares files with the truth")
		}
		put(t, b, truth)
		_, err := s.MakeAvailable(t.Context(), store.Model{Digest: manifest("lie"), Layers: []model.Layer{lie.Layer}})
		if _, wrong := errors.AsType[*model.SkeletonError](err); !wrong {
			t.Errorf("make it available: %v", err)
		}
	})
	r, err := s.OpenVerified(t.Context(), truth.Digest)
	if err != nil {
		t.Fatal(err)
	}
	defer closeBlob(t, r)
	if got, err := io.ReadAll(io.NewSectionReader(r, 0, r.Size())); err != nil || !bytes.Equal(got, truth.Bytes) {
		t.Errorf("the digest reads as other bytes, %v", err)
	}
	checkFiles(t, tree, truth)
}

func TestRefused(t *testing.T) {
	s, l := open(t, store.Config{}), small(t, 1)
	other := small(t, 2)
	for name, change := range map[string]func(*store.Spec){
		"no hashes":            func(sp *store.Spec) { sp.Hashes = nil },
		"hashes of other root": func(sp *store.Spec) { sp.Hashes = other.HashLayer },
		"not a digest":         func(sp *store.Spec) { sp.Digest = "sha256:../../x" },
		"negative size":        func(sp *store.Spec) { *sp = store.Spec{Digest: l.Digest, Size: -1} },
		"layer of other bytes": func(sp *store.Spec) { sp.Layer = &other.Layer },
		"unsafe path": func(sp *store.Spec) {
			bad := l.Layer
			bad.Files = slices.Clone(l.Files)
			bad.Files[0].Path = "../x"
			sp.Layer = &bad
		},
	} {
		sp := spec(l)
		change(&sp)
		if b, err := s.CreateBlob(t.Context(), sp); err == nil {
			t.Errorf("%s: passes", name)
			closeBlob(t, b)
		}
	}
	if len(s.Blobs()) > 0 {
		t.Errorf("left behind: %v", s.Blobs())
	}
	if _, err := store.Open(t.Context(), store.Config{}); err == nil {
		t.Error("a store without a folder opens")
	}
}

// TestModes checks that everybody can read the models of a new store, and nothing else.
func TestModes(t *testing.T) {
	for range 10 { // this once depended on chance
		dir := filepath.Join(t.TempDir(), "store")
		open(t, store.Config{Dir: dir})
		for name, want := range map[string]os.FileMode{"": 0o755, "models": 0o755, "models/by-name": 0o755, "blobs": 0o700, "records": 0o700} {
			if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode().Perm() != want {
				t.Errorf("%q has mode %s, %v; want %s", name, info.Mode(), err, want)
			}
		}
	}
}

func TestLocked(t *testing.T) {
	dir := t.TempDir()
	open(t, store.Config{Dir: dir})
	if _, err := store.Open(t.Context(), store.Config{Dir: dir}); !errors.Is(err, store.ErrLocked) {
		t.Errorf("second open: %v", err)
	}
}

func TestCancelled(t *testing.T) {
	s, l := open(t, store.Config{}), small(t, 1)
	b := create(t, s, spec(l))
	put(t, b, l)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := b.VerifyDigest(ctx); !errors.Is(err, context.Canceled) && err != nil {
		t.Errorf("finish: %v", err) // nil if the worker was faster
	}
	if _, err := b.VerifyPieces(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("verify: %v", err)
	}
	if err := b.VerifyDigest(wait.Context(t)); err != nil {
		t.Errorf("finish after a cancelled one: %v", err)
	}
	closeBlob(t, b)
}

// BenchmarkFetch writes a layer in blocks of 1 MiB, verifies it and removes it.
func BenchmarkFetch(b *testing.B) {
	l := storetest.NewLayer(b, 1, map[string]int64{"model.safetensors": 256 << 20})
	s, err := store.Open(b.Context(), store.Config{Dir: b.TempDir()})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	b.SetBytes(l.Size)
	for b.Loop() {
		blob, err := s.CreateBlob(b.Context(), spec(l))
		if err != nil {
			b.Fatal(err)
		}
		for i := range blob.NumPieces() {
			off, content := l.Piece(i)
			for block := range slices.Chunk(content, 1<<20) {
				if _, err := blob.WriteAt(block, off); err != nil {
					b.Fatal(err)
				}
				off += int64(len(block))
			}
			if err := blob.MarkPiece(i); err != nil {
				b.Fatal(err)
			}
		}
		if err := errors.Join(blob.VerifyDigest(b.Context()), blob.Close(), s.RemoveBlob(blob.Key())); err != nil {
			b.Fatal(err)
		}
	}
}

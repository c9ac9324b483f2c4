package store_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// built returns a model with one layer and two unpacked files. Unpack calls during.
func built(t *testing.T, s *store.Store, during func()) store.UnpackedModel {
	t.Helper()
	data := raw(1 << 20)
	spec := store.Spec{Digest: digest.FromBytes(data), Size: int64(len(data))}
	b := create(t, s, spec)
	defer closeBlob(t, b)
	if _, err := b.WriteAt(data, 0); err != nil {
		t.Fatal(err)
	}
	for i := range b.NumPieces() {
		if err := b.MarkPiece(i); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.VerifyDigest(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
	return store.UnpackedModel{
		Name: "built", Digest: manifest("built"), Layers: []store.Key{spec.Key()},
		Unpack: func(_ context.Context, at string, data func(store.Key) string) error {
			during()
			return errors.Join(
				os.Link(data(spec.Key()), filepath.Join(at, "layer")), os.Mkdir(filepath.Join(at, "sub"), 0o755),
				os.WriteFile(filepath.Join(at, "sub", "large"), raw(100_000), 0o444), os.WriteFile(filepath.Join(at, "small"), []byte("{}"), 0o444),
			)
		},
	}
}

// TestVerifyUnpacked checks that damaged files of an unpacked model are repaired, even while a
// Pod has the model mounted.
func TestVerifyUnpacked(t *testing.T) {
	for name, damage := range map[string]func(t *testing.T, s *store.Store, cfg store.Config, large string) *store.Store{
		"cut while the node is down": func(t *testing.T, s *store.Store, cfg store.Config, large string) *store.Store {
			if err := errors.Join(s.Close(), cutReadOnly(large, 100)); err != nil {
				t.Fatal(err)
			}
			s = open(t, cfg)
			if _, err := os.Lstat(filepath.Join(cfg.Dir, "models", "by-name", "built")); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the damaged model has its name: %v", err)
			}
			return s
		},
		"a flipped bit": func(t *testing.T, s *store.Store, _ store.Config, large string) *store.Store {
			if right, err := s.VerifyUnpacked(t.Context(), manifest("built")); err != nil || !right {
				t.Errorf("before the damage: %t, %v", right, err)
			}
			flip(t, large, 5000)
			if right, err := s.VerifyUnpacked(t.Context(), manifest("built")); err != nil || right {
				t.Errorf("after the damage: %t, %v", right, err)
			}
			return s
		},
	} {
		for _, mounted := range []bool{false, true} {
			t.Run(map[bool]string{false: name, true: name + ", mounted"}[mounted], func(t *testing.T) {
				cfg := store.Config{Dir: t.TempDir()}
				s := open(t, cfg)
				tree := built(t, s, func() {})
				at, err := s.MakeUnpackedAvailable(t.Context(), tree)
				if err != nil {
					t.Fatal(err)
				}
				if mounted {
					if err := s.Pin(tree.Digest, store.Mounted); err != nil {
						t.Fatal(err)
					}
				}
				mount, err := os.OpenRoot(at) // like a mount, this refers to the folder and not to its name
				if err != nil {
					t.Fatal(err)
				}
				defer mount.Close()
				small, err := mount.Stat("small")
				if err != nil {
					t.Fatal(err)
				}
				s = damage(t, s, cfg, filepath.Join(at, "sub", "large"))
				if _, err := s.MakeUnpackedAvailable(t.Context(), tree); err != nil {
					t.Fatal(err)
				}
				if !mounted {
					if mount, err = os.OpenRoot(at); err != nil {
						t.Fatal(err)
					}
					defer mount.Close()
				}
				if got, err := mount.ReadFile("sub/large"); err != nil || string(got) != string(raw(100_000)) {
					t.Errorf("after it was available again: %d bytes, %v", len(got), err)
				}
				if now, err := mount.Stat("small"); err != nil || mounted && !os.SameFile(small, now) {
					t.Errorf("a file that was right was replaced: %v", err)
				}
				if right, err := s.VerifyUnpacked(t.Context(), tree.Digest); err != nil || !right {
					t.Errorf("in the end: %t, %v", right, err)
				}
			})
		}
	}
}

// TestManyFolders checks that all folders exist and are read-only, with each way to sync them.
func TestManyFolders(t *testing.T) {
	s, sizes := open(t, store.Config{}), map[string]int64{}
	for i := range 200 {
		sizes[fmt.Sprintf("%d/file", i)] = 1
	}
	l := storetest.NewLayer(t, 1, sizes)
	fetch(t, s, l)
	tree := makeAvailable(t, s, "m", l)
	checkFiles(t, tree, l)
	if info, err := os.Stat(filepath.Join(tree, "199")); err != nil || info.Mode().Perm() != 0o555 {
		t.Errorf("a folder has mode %s, %v", info.Mode(), err)
	}
}

// TestUnpackingDelaysNoOtherModel checks that a model that takes long to unpack does not delay
// other models.
func TestUnpackingDelaysNoOtherModel(t *testing.T) {
	s := open(t, store.Config{})
	l := small(t, 1)
	fetch(t, s, l)
	tree := built(t, s, func() {
		makeAvailable(t, s, "other", l)
		if err := s.Pin(manifest("other"), "somebody"); err != nil {
			t.Error(err)
		}
	})
	if _, err := s.MakeUnpackedAvailable(t.Context(), tree); err != nil {
		t.Fatal(err)
	}
}

// TestOneModelIsUnpackedAtATime checks that only one model is unpacked at once, because unpacking may
// take much memory.
func TestOneModelIsUnpackedAtATime(t *testing.T) {
	s := open(t, store.Config{})
	var running atomic.Int32
	tree := built(t, s, func() {
		if n := running.Add(1); n != 1 {
			t.Errorf("%d trees are built", n)
		}
		runtime.Gosched()
		running.Add(-1)
	})
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			tree := tree
			tree.Name, tree.Digest = fmt.Sprint(i), manifest(fmt.Sprint(i))
			if _, err := s.MakeUnpackedAvailable(t.Context(), tree); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// TestRepairMountedFolder repairs the folder of a mounted model. Files that do not belong to it
// disappear, and a layer that was fetched again is on the disk only once.
func TestRepairMountedFolder(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir()}
	s := open(t, cfg)
	tree := built(t, s, func() {})
	at, err := s.MakeUnpackedAvailable(t.Context(), tree)
	if err == nil {
		err = s.Pin(tree.Digest, store.Mounted)
	}
	if err != nil {
		t.Fatal(err)
	}
	// The folders are read-only, which also applies to their owner.
	sub := filepath.Join(at, "sub")
	if err := errors.Join(
		os.Chmod(at, 0o755), os.Chmod(sub, 0o755), os.WriteFile(filepath.Join(sub, "more"), nil, 0o444), os.MkdirAll(filepath.Join(at, "other", "folder"), 0o755),
	); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(cfg.Dir, "blobs", blobFolder(t, cfg.Dir), "blob.json")); err != nil {
		t.Fatal(err)
	}
	s = reopen(t, s, cfg)
	built(t, s, func() {}) // fetches the layer again
	if _, err := s.MakeUnpackedAvailable(t.Context(), tree); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"sub/more", "other"} {
		if _, err := os.Lstat(filepath.Join(at, name)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is still there: %v", name, err)
		}
	}
	if !sameFile(t, filepath.Join(at, "layer"), filepath.Join(cfg.Dir, "blobs", blobFolder(t, cfg.Dir), "data")) {
		t.Error("there are two copies of the layer")
	}
	if right, err := s.VerifyUnpacked(t.Context(), tree.Digest); err != nil || !right {
		t.Errorf("in the end: %t, %v", right, err)
	}
}

// endsLater is a context that ends after Err was called a number of times.
type endsLater struct {
	context.Context
	calls atomic.Int32
}

func (c *endsLater) Err() error {
	if c.calls.Add(-1) < 0 {
		return context.Canceled
	}
	return nil
}

// TestInterruptedOpen: a peer that is stopped at any point of its start keeps its unpacked models.
func TestInterruptedOpen(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir()}
	s := open(t, cfg)
	dir, err := s.MakeUnpackedAvailable(t.Context(), built(t, s, func() {}))
	if err := errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	for calls := range int32(20) {
		ctx := &endsLater{Context: t.Context()}
		ctx.calls.Store(calls)
		s, err := store.Open(ctx, cfg)
		if err == nil {
			err = s.Close()
		}
		if err != nil && !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if _, err := os.Stat(dir); err != nil {
			t.Fatalf("stopped after %d steps: %v", calls, err)
		}
	}
}

package store_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/store"
)

// TestMountedFolderStays checks that a mounted model keeps all files, whatever happens in the store.
func TestMountedFolderStays(t *testing.T) {
	l := small(t, 1)
	cfg := store.Config{Dir: t.TempDir(), Quota: l.Size + 1000}
	s := open(t, cfg)
	fetch(t, s, l)
	tree := makeAvailable(t, s, "a", l)
	d := manifest("a")
	if err := s.Pin(d, store.Mounted); err != nil {
		t.Fatal(err)
	}
	mount, err := os.OpenRoot(tree) // like a mount, this refers to the folder and not to its name
	if err != nil {
		t.Fatal(err)
	}
	defer mount.Close()
	whole := func(after string) {
		t.Helper()
		for i, m := range l.Files {
			got, err := fs.ReadFile(mount.FS(), m.Path)
			if err != nil || !bytes.Equal(got, l.File(i)) {
				t.Fatalf("%s: after %s: %d bytes, %v", m.Path, after, len(got), err)
			}
		}
	}

	if err := s.MakeUnavailable(d); err != nil {
		t.Fatal(err)
	}
	whole("it was unavailable")
	if _, err := os.Lstat(filepath.Join(cfg.Dir, "models", "by-name", "a")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a unavailable model has its name: %v", err)
	}
	if _, err := s.CreateBlob(t.Context(), spec(small(t, 2))); !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("a mounted model made room: %v", err)
	}
	whole("another model needed its room")

	s = reopen(t, s, cfg)
	whole("a restart")

	// The blob is lost and fetched again, to new files.
	if err := os.Remove(filepath.Join(cfg.Dir, "blobs", blobFolder(t, cfg.Dir), "blob.json")); err != nil {
		t.Fatal(err)
	}
	s = reopen(t, s, cfg)
	whole("a restart without its blob")
	fetch(t, s, l)
	if again := makeAvailable(t, s, "a", l); again != tree {
		t.Errorf("available at %s, not at %s", again, tree)
	}
	whole("it was fetched again")
	for i, m := range l.Files {
		info, err := mount.Stat(m.Path)
		if err != nil {
			t.Fatal(err)
		}
		if other, err := os.Stat(filepath.Join(cfg.Dir, "blobs", blobFolder(t, cfg.Dir), "files", strconv.Itoa(i))); err != nil || !os.SameFile(info, other) {
			t.Errorf("%s: the mount does not show the blob's file: there are two copies", m.Path)
		}
	}

	if err := s.Unpin(d, store.Mounted); err != nil {
		t.Fatal(err)
	}
	if err := s.MakeUnavailable(d); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(tree); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the tree of a model that is not mounted any more stays: %v", err)
	}
}

// TestDamagedPins opens a store whose pins are damaged. It must not remove a mounted model.
func TestDamagedPins(t *testing.T) {
	for _, at := range []int64{0, 12, 85} { // in the brace, the digest, and the owner
		cfg := store.Config{Dir: t.TempDir()}
		s, l := open(t, cfg), small(t, 1)
		fetch(t, s, l)
		tree, d := makeAvailable(t, s, "a", l), manifest("a")
		if err := s.Pin(d, store.Mounted); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(filepath.Join(cfg.Dir, "records")); err != nil { // now only the pin protects the model
			t.Fatal(err)
		}
		flip(t, filepath.Join(cfg.Dir, "pins.json"), at)
		s = reopen(t, s, cfg)
		if _, err := os.Stat(tree); err != nil {
			t.Errorf("byte %d: the mounted model is gone: %v", at, err)
		}
		if err := s.Unpin(d, store.Mounted); err != nil {
			t.Error(err)
		}
		if _, err := os.Stat(tree); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("byte %d: the model stays after its last use: %v", at, err)
		}
	}
}

// TestPinOnFullDisk checks that a pin that could not be saved is saved by the next call.
func TestPinOnFullDisk(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir()}
	s := open(t, cfg)
	block := filepath.Join(cfg.Dir, "pins.json") // like a full disk, a folder with this name keeps the file from being written
	if err := os.Mkdir(block, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := s.Pin(manifest("a"), store.Mounted); err == nil {
		t.Fatal("the pin was written")
	}
	if err := os.Remove(block); err != nil {
		t.Fatal(err)
	}
	if err := s.Pin(manifest("a"), store.Mounted); err != nil {
		t.Fatal(err)
	}
	s = reopen(t, s, cfg)
	if pins := s.Pins()[store.Mounted]; len(pins) != 1 {
		t.Errorf("after a restart the pins are %v", pins)
	}
}

// blobFolder returns the name of the only blob's folder.
func blobFolder(t *testing.T, dir string) string {
	t.Helper()
	found, err := os.ReadDir(filepath.Join(dir, "blobs"))
	if err != nil || len(found) != 1 {
		t.Fatalf("%v, %v", found, err)
	}
	return found[0].Name()
}

func TestManyPinsAreSavedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := store.Config{Dir: t.TempDir()}
		s, count := open(t, cfg), 0
		pin := func(owner string) {
			count++
			if err := s.Pin(manifest(strconv.Itoa(count)), owner); err != nil {
				t.Fatal(err)
			}
		}
		saved := func() int {
			raw, _ := os.ReadFile(filepath.Join(cfg.Dir, "pins.json"))
			return bytes.Count(raw, []byte("sha256:"))
		}
		for range 2000 {
			pin("desired")
		}
		if saved() > 100 {
			t.Errorf("the file was written for each of %d pins", saved())
		}
		for _, c := range []struct {
			name string
			then func()
		}{
			{"a pause", func() { time.Sleep(2 * time.Second) }},
			{"a mount", func() { pin(store.Mounted) }},
			{"Close", func() { _ = s.Close() }},
		} {
			pin("desired")
			c.then()
			if saved() != count {
				t.Errorf("after %s, %d of %d pins are saved", c.name, saved(), count)
			}
		}
	})
}

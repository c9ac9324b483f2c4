package datadir

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/internal/state"
)

const uploadedTag = RegistryDir + "/data/r/_manifests/tags/v1"

// twoFolders returns the folder of a peer that has a model, and a new one that is claimed.
func twoFolders(t *testing.T) (old, dir string) {
	t.Helper()
	old, dir = filepath.Join(t.TempDir(), "old"), filepath.Join(t.TempDir(), "new")
	makePeerFolder(t, old)
	if err := Claim(dir); err != nil {
		t.Fatal(err)
	}
	return old, dir
}

func makeFolders(t *testing.T, parent string, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.MkdirAll(filepath.Join(parent, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

func takeOver(t *testing.T, dir string, previous ...string) *Previous {
	t.Helper()
	p, err := TakeOver(dir, previous, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func wantNames(t *testing.T, dir, want string) {
	t.Helper()
	entries, _ := os.ReadDir(dir) // a missing folder has nothing
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if got := strings.Join(names, " "); got != want {
		t.Errorf("%s has %q, want %q", dir, got, want)
	}
}

// TestTakeOverAfterCrash: wherever a move has stopped, the next start completes it. The uploads stay where they are.
func TestTakeOverAfterCrash(t *testing.T) {
	for done := range len(movedNames) + 1 {
		t.Run(fmt.Sprint(done, " renames"), func(t *testing.T) {
			old, dir := twoFolders(t)
			makeFolders(t, old, uploadedTag)
			before, err := os.Stat(filepath.Join(old, "models", "data"))
			err = errors.Join(err, os.WriteFile(filepath.Join(old, "pins.json"), []byte("{}"), 0o644))
			for _, name := range movedNames[:done] {
				err = errors.Join(err, os.Rename(filepath.Join(old, name), filepath.Join(dir, name)))
			}
			if err != nil {
				t.Fatal(err)
			}
			for range 2 {
				p := takeOver(t, dir, filepath.Join(t.TempDir(), "missing"), old)
				p.Clear(wait.Context(t))
				if got := p.RegistryDir(); got != filepath.Join(old, RegistryDir) || p.Problems() != nil {
					t.Errorf("the registry is in %s, with the problems %v", got, p.Problems())
				}
				if after, err := os.Stat(filepath.Join(dir, "blobs", "x", "data")); err != nil || !os.SameFile(before, after) {
					t.Errorf("the model is not moved: %v", err)
				}
				wantNames(t, dir, ".shoal-peer blobs lock models node pins.json records")
				wantNames(t, old, ".shoal-peer "+RegistryDir)
				wantNames(t, filepath.Dir(filepath.Join(old, uploadedTag)), "v1")
			}
		})
	}
}

// TestTakeOverBetweenMounts: in a container, the two folders are mounts of their own.
func TestTakeOverBetweenMounts(t *testing.T) {
	for name, c := range map[string]struct{ fileSystem, want string }{
		"one file system":  {"", ".shoal-peer blobs lock models node records"},
		"two file systems": {"tmpfs", ""},
	} {
		t.Run(name, func(t *testing.T) {
			old, dir := twoFolders(t)
			runtime.LockOSThread() // for good: the thread ends with the test, and its mounts with it
			if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
				t.Skip("this test needs root:", err)
			}
			flags := uintptr(unix.MS_BIND)
			if c.fileSystem != "" {
				flags = 0
			}
			if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
				t.Fatal(err)
			}
			if err := unix.Mount(dir, dir, c.fileSystem, flags, ""); err != nil {
				t.Fatal(err)
			}
			takeOver(t, dir, old).Clear(wait.Context(t))
			wantNames(t, dir, c.want)
			wantNames(t, old, "")
			if err := unix.Unmount(dir, 0); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestClearKeepsUsedModels: a model that is not moved stays for as long as the volume of a Pod exists.
func TestClearKeepsUsedModels(t *testing.T) {
	old, dir := twoFolders(t)
	makePeerFolder(t, dir)
	used, target := digest.FromString("used"), t.TempDir()
	makeFolders(t, old, "models/"+used.Encoded()+"/weights", "models/"+digest.FromString("ended").Encoded())
	volumes := []state.Volume{{Target: target, Tree: used}, {Target: target + "-gone", Tree: digest.FromString("ended")}}
	if err := stateIn(old).SaveVolumes(volumes); err != nil {
		t.Fatal(err)
	}
	p := takeOver(t, dir, old)
	if done, err := clearFolder(old); done || err != nil {
		t.Fatalf("done: %t, %v", done, err)
	}
	wantNames(t, old, ".shoal-peer lock models node")
	wantNames(t, filepath.Join(old, "models"), used.Encoded())
	wantNames(t, filepath.Join(old, "models", used.Encoded()), "weights")
	if err := os.Remove(target); err != nil {
		t.Fatal(err)
	}
	p.Clear(wait.Context(t))
	wantNames(t, old, "")
	wantNames(t, filepath.Join(dir, "models"), "by-name data")
}

// TestTakeOverLeavesAlone: only the folder of a peer that has ended is touched.
func TestTakeOverLeavesAlone(t *testing.T) {
	old, dir := twoFolders(t)
	alias, others := filepath.Join(t.TempDir(), "alias"), t.TempDir()
	makeFolders(t, others, "models/theirs")
	if err := os.Symlink(old, alias); err != nil {
		t.Fatal(err)
	}
	takeOver(t, old, alias, others).Clear(wait.Context(t))
	wantNames(t, filepath.Join(others, "models"), "theirs")

	if _, err := TakeOver(filepath.Join(old, "models", "new"), []string{old}, slog.New(slog.DiscardHandler)); err == nil {
		t.Error("a folder is accepted that would be removed with the previous one")
	}

	lock, err := store.Lock(old)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	p := takeOver(t, dir, old)
	p.Clear(ended)
	if got := fmt.Sprint(p.Problems()); !strings.Contains(got, old) {
		t.Errorf("the problems do not name the folder of the running peer: %s", got)
	}
	wantNames(t, old, ".shoal-peer blobs certs lock models node records")
}

func TestRegistryOfPreviousFolders(t *testing.T) {
	for name, c := range map[string]struct {
		inOld, inNew string
		usesOld      bool
		problem      bool
	}{
		"nowhere":                  {},
		"empty, and maybe mounted": {inOld: RegistryDir, usesOld: true},
		"images in the old one":    {inOld: uploadedTag, inNew: RegistryDir, usesOld: true},
		"images in the new one":    {inOld: RegistryDir, inNew: uploadedTag},
		"images in both":           {inOld: uploadedTag, inNew: uploadedTag, problem: true},
	} {
		t.Run(name, func(t *testing.T) {
			old, dir := twoFolders(t)
			makeFolders(t, old, c.inOld)
			makeFolders(t, dir, c.inNew)
			p, want := takeOver(t, dir, old), dir
			p.Clear(wait.Context(t))
			if c.usesOld {
				want = old
			}
			if got := p.RegistryDir(); got != filepath.Join(want, RegistryDir) || (p.Problems() != nil) != c.problem {
				t.Errorf("the registry is in %s, with the problems %v", got, p.Problems())
			}
			if _, err := os.Stat(filepath.Join(old, c.inOld)); (err == nil) != (c.inOld != "") {
				t.Errorf("the old folder: %v", err)
			}
		})
	}
}

// TestCachesInPreviousFolder: the cache of a model stays for as long as Pods use the model.
func TestCachesInPreviousFolder(t *testing.T) {
	dir := t.TempDir()
	stays := map[string]bool{"a": true, "b": false, store.CachesDir + "/a-1": true, store.CachesDir + "/b-1": false}
	stays[store.SelectionsDir+"/a"], stays[store.SelectionsDir+"/b"] = true, false
	for name := range stays {
		if err := os.MkdirAll(filepath.Join(dir, "models", name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := removeAllButTrees(dir, map[string]bool{"a": true}); err != nil {
		t.Fatal(err)
	}
	for name, want := range stays {
		if _, err := os.Stat(filepath.Join(dir, "models", name)); (err == nil) != want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

package snapshots

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/api/types"

	"github.com/shoal-project/shoal/internal/model"
)

func TestLinkFiles(t *testing.T) {
	files := []model.TarFile{{Path: "config.json", Size: 2}, {Path: "a/b/run", Size: 2, Executable: true}}
	image := Image{Dir: t.TempDir(), Layers: []Layer{{Files: files}}}
	for _, f := range files {
		name := filepath.Join(image.Dir, f.Path)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(name, f.Mode()); err != nil {
			t.Fatal(err)
		}
	}
	snapshot := t.TempDir()
	if err := linkFiles(image.Dir, snapshot, files); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(filepath.Join(snapshot, "a")); err != nil || info.Mode().Perm() != 0o755 {
		t.Errorf("a folder is not readable for all: %v, %v", info, err)
	}
	if !areLinked(image, []string{snapshot}) || areLinked(image, []string{t.TempDir()}) || areLinked(image, nil) {
		t.Error("areLinked is wrong")
	}

	// A repair has replaced one file, and something has removed another one from the snapshot.
	p, config := Prepared{dir: image.Dir, linked: map[string][]model.TarFile{snapshot: files}}, filepath.Join(image.Dir, "config.json")
	if p.IsOutdated(image.Dir) {
		t.Error("new links are outdated")
	}
	if err := errors.Join(os.Remove(config), os.WriteFile(config, []byte("[]"), 0o444), os.RemoveAll(filepath.Join(snapshot, "a"))); err != nil {
		t.Fatal(err)
	}
	if outdated, err := p.IsOutdated(image.Dir), p.Relink(image.Dir); !outdated || err != nil || !areLinked(image, []string{snapshot}) {
		t.Errorf("outdated: %t; after Relink: %v", outdated, err)
	}

	if err := linkFiles(image.Dir, filepath.Join(snapshot, "missing"), files); err == nil || !strings.Contains(err.Error(), "peer.containerd.root") {
		t.Errorf("without containerd's folder: %v", err)
	}
	for _, other := range []model.TarFile{{Path: "config.json", Size: 3}, {Path: "config.json", Size: 2, Executable: true}} {
		if err := linkFiles(image.Dir, t.TempDir(), []model.TarFile{other}); err == nil {
			t.Errorf("%+v is linked to another file", other)
		}
	}
}

// TestFolders has the mounts of containerd's plugins/snapshots/overlay.
func TestFolders(t *testing.T) {
	bind := []*types.Mount{{Type: "bind", Source: "/s/1/fs", Options: []string{"rw", "rbind"}}}
	overlay := []*types.Mount{{Type: "overlay", Source: "overlay", Options: []string{"workdir=/s/3/work", "upperdir=/s/3/fs", "lowerdir=/s/2/fs:/s/1/fs"}}}
	device := []*types.Mount{{Type: "ext4", Source: "/dev/mapper/pool-snap-1"}}
	got := []string{writableFolder(bind), writableFolder(overlay), writableFolder(device)}
	got = slices.Concat(got, lowerFolders(bind), lowerFolders(overlay), lowerFolders(device))
	if want := []string{"/s/1/fs", "/s/3/fs", "", "/s/1/fs", "/s/1/fs", "/s/2/fs"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

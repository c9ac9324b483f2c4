package snapshots

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"

	"github.com/shoal-project/shoal/internal/model"
)

func TestReplaceCopies(t *testing.T) {
	file := model.TarFile{Path: "weights", Size: 2}
	for name, c := range map[string]struct {
		label  string
		mode   os.FileMode // of the node's file
		linked bool
	}{
		"unpacked for Shoal":    {label: "different mounts", mode: file.Mode(), linked: true},
		"pulled by the kubelet": {mode: file.Mode()},
		"still impossible":      {label: "another mode", mode: 0o600},
	} {
		t.Run(name, func(t *testing.T) {
			image := Image{Dir: t.TempDir(), Layers: []Layer{{Files: []model.TarFile{file}}}}
			parent := t.TempDir()
			folder, own := filepath.Join(parent, "fs"), filepath.Join(image.Dir, file.Path)
			if err := errors.Join(
				os.WriteFile(own, []byte("{}"), 0o600), os.Chmod(own, c.mode),
				os.Mkdir(folder, 0o755), os.WriteFile(filepath.Join(folder, file.Path), []byte("{}"), file.Mode()),
				os.WriteFile(filepath.Join(parent, "shoal-link"), nil, 0o600), // left by a crash
			); err != nil {
				t.Fatal(err)
			}
			ch := &chain{image: image, layout: layout{snapshotter: "overlayfs"}, done: []*snapshotsapi.Info{{Labels: map[string]string{copiedLabel: c.label}}}}
			ch.replaceCopies([]string{folder})
			if got := areLinked(image, []string{folder}); got != c.linked {
				t.Errorf("linked: %t", got)
			}
			if content, err := os.ReadFile(filepath.Join(folder, file.Path)); string(content) != "{}" {
				t.Errorf("the snapshot has %q: %v", content, err)
			}
		})
	}
}

package publish_test

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const script = "#!/bin/sh\n"

// checkPulledModes pulls an image and compares its files. Names of executable files end in a star.
func checkPulledModes(t *testing.T, repo *registry.Repository, tag string, want map[string]string) string {
	t.Helper()
	out := filepath.Join(t.TempDir(), "out")
	if _, err := publish.Pull(wait.Context(t), repo, tag, out, publish.PullConfig{}); err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	err := fs.WalkDir(os.DirFS(out), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(out, name))
		if info, err := e.Info(); err == nil && info.Mode() == 0o555 {
			name += "*"
		}
		got[name] = string(content)
		return err
	})
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%s: %v\n%s", tag, err, diff)
	}
	return out
}

func TestExecutableFile(t *testing.T) {
	t.Parallel()
	s := newServer(t, nil)
	repo, state := s.open("programs"), t.TempDir()
	root := writeTree(t, map[string][]byte{"bin/run": []byte(script), "copy": []byte(script)})
	pack := func(tag string, executable bool) *publish.PackResult {
		dir := newDir(t, root, state)
		files, err := dir.List(wait.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		for i, f := range files {
			files[i].Executable = executable && f.Path == "bin/run"
		}
		result, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: dir, Files: files, Target: repo, Tag: tag})
		if err != nil {
			t.Fatal(err)
		}
		return result
	}
	before, packed, after := pack("v0", false), pack("v1", true), pack("v2", false)
	if packed.LayersReused != 1 || after.Image.Digest() != before.Image.Digest() {
		t.Errorf("%d layers were reused; without the mode, %s became %s", packed.LayersReused, before.Image.Digest(), after.Image.Digest())
	}
	if got := packed.Image.Digest(); got != "sha256:3dbb56d11c852db7bfb1126968b8a995760eb467713a85336e20c95c012967e9" {
		t.Errorf("format 1.1 is permanent, yet the digest changed: %s", got)
	}
	manifest, _ := platform(t, repo, packed.Image)
	var file struct{ Mode int }
	err := json.Unmarshal([]byte(manifest.Layers[0].Annotations[model.AnnotationFileMetadata]), &file)
	if format := manifest.Annotations[model.AnnotationFormat]; err != nil || file.Mode != 0o555 || format != "1.1" {
		t.Errorf("format %s, mode %o, %v", format, file.Mode, err)
	}

	want := map[string]string{"bin/run*": script, "copy": script}
	checkPulledModes(t, repo, "v1"+model.ModelPackSuffix, want)
	out := checkPulledModes(t, repo, "v1", want)
	if err := os.Chmod(filepath.Join(out, "bin/run"), 0o444); err != nil {
		t.Fatal(err)
	}
	if _, err := publish.Pull(wait.Context(t), repo, "v1", out, publish.PullConfig{}); err == nil || !strings.Contains(err.Error(), "not executable") {
		t.Errorf("a folder with another mode: %v", err)
	}

	spoiled := s.open("spoiled")
	spoilers["one platform, compressed"].copy(t, repo, spoiled, packed.Image)
	if got := mustCopy(t, publish.CopyConfig{From: spoiled, To: spoiled, Tag: "v1"}).Root.Digest; got != packed.Image.Digest() {
		t.Errorf("restored as %s", got)
	}
}

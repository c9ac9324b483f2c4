package test

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
)

// newerFile is what a later release might write. Its keys have other types than today.
const newerFile = `{"version":99,"size":"large","layers":{},"pieces":7}`

// TestNewerFormats: data of a newer release is refused with a clear message, and stays as it is.
func TestNewerFormats(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 1)
	node, source := r.Nodes[0], t.TempDir()
	files := map[string][]byte{"model.bin": []byte("weights")}
	writeFile(t, filepath.Join(source, "model.bin"), files["model.bin"])
	image := r.push(source, "v1")
	r.setDesired("v1")
	r.awaitReady(node, "v1")
	r.stop(node)
	r.stop(r.Mirror)

	state, pulled, ref := t.TempDir(), t.TempDir(), r.reference("v2")
	pack := filepath.Join("pack", "pack", digest.FromString(ref).Encoded())
	writeFile(t, filepath.Join(state, pack, "layer.json"), nil)
	writeFile(t, filepath.Join(state, pack+".lock"), nil)
	for _, name := range []string{"format", "lock", "unknown/file"} {
		writeFile(t, filepath.Join(pulled, ".m.partial", name), nil)
	}
	withChecksum := fmt.Sprintf("%x\n%s", sha256.Sum256([]byte(newerFile)), newerFile)
	uninstall := []string{"peer", "uninstall", "--dir", node.Dir}
	mirror := r.Path("mirror")
	for _, tc := range []struct {
		name, dir, file, content string
		args                     []string
	}{
		{"store", node.Dir, "lock", newerFile, node.Args},
		{"state of the peer", node.Dir, "node/format", newerFile, node.Args},
		{"blob", node.Dir, "blobs/*/blob.json", newerFile, node.Args},
		{"pieces", node.Dir, "blobs/*/state", withChecksum, node.Args},
		{"record", node.Dir, "records/*.json", newerFile, node.Args},
		{"uninstall a store", node.Dir, "lock", newerFile, uninstall},
		{"uninstall a peer", node.Dir, "node/format", newerFile, uninstall},
		{"mirror", mirror, "format", newerFile, r.Mirror.Args},
		{"push", filepath.Join(state, "pack"), "pack/*/layer.json", newerFile,
			[]string{"push", source, ref, "--state", state}},
		{"pull", pulled, ".m.partial/format", newerFile,
			[]string{"pull", r.reference("v1"), filepath.Join(pulled, "m")}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			found, err := filepath.Glob(filepath.Join(tc.dir, tc.file))
			if err != nil || len(found) == 0 {
				t.Fatalf("there is no file %s: %v", tc.file, err)
			}
			original, err := os.ReadFile(found[0])
			if err != nil {
				t.Fatal(err)
			}
			writeFile(t, found[0], []byte(tc.content))
			defer writeFile(t, found[0], original)
			before := contents(t, tc.dir)
			res := finish(t, shoal(t, tc.args...))
			if res.code != 1 || !strings.Contains(res.stderr, "version 99") || !strings.Contains(res.stderr, "newer release") {
				t.Errorf("exit code %d: %s", res.code, res.stderr)
			}
			if diff := cmp.Diff(before, contents(t, tc.dir)); diff != "" {
				t.Errorf("the folder has changed:\n%s", diff)
			}
		})
	}
	checkTree(t, tree(node, image), files)
}

// contents returns the paths below dir, with the content of each regular file.
func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var content []byte
		if err == nil && e.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		all[path] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

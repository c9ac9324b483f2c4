package peer

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/peer/peertest"
)

// newNodeAdopting starts a node that should have the model tag, and takes over files from dirs.
func (r *region) newNodeAdopting(tag string, dirs ...string) *node {
	r.T.Helper()
	r.Desire(tag)
	return r.newNode(func(c *Config) { c.Adopt = dirs })
}

// TestAdoptFolder: the files of a model that are in a folder on the disk are linked, and not fetched.
func TestAdoptFolder(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	image := r.Push("v1", files)
	dir := t.TempDir()
	peertest.WriteFiles(t, dir, files)
	// The caches of model hubs contain symbolic links.
	link, target := filepath.Join(dir, "config.json"), filepath.Join(dir, "blob-of-config")
	if err := os.Rename(link, target); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(target, link); err != nil {
		t.Fatal(err)
	}
	n := r.newNodeAdopting("v1", filepath.Join(t.TempDir(), "gone"), dir)
	if m := n.reach("v1", StateReady); m.RegistryBytes != 0 || m.Bytes != image.Size() {
		t.Errorf("the node reports %+v", m)
	}
	n.checkTree("v1", files)
	a, errA := os.Stat(filepath.Join(dir, "weights", "a.safetensors"))
	b, errB := os.Stat(filepath.Join(n.tree("v1"), "weights", "a.safetensors"))
	if errA != nil || errB != nil || !os.SameFile(a, b) {
		t.Errorf("the file was copied: %v, %v", errA, errB)
	}
}

// TestAdoptOnlyRightFiles: files that are missing or wrong are fetched. The wrong files in the folder do not change.
func TestAdoptOnlyRightFiles(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	image := r.Push("v1", files)
	dir := t.TempDir()
	peertest.WriteFiles(t, dir, files)
	other := bytes.Clone(files["weights/b.safetensors"])
	other[100] ^= 1
	peertest.WriteFiles(t, dir, map[string][]byte{"weights/b.safetensors": other, "empty": []byte("not")})
	if err := os.Remove(filepath.Join(dir, "config.json")); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "config.json"), 0o755); err != nil {
		t.Fatal(err)
	}
	n := r.newNodeAdopting("v1", dir)
	m := n.reach("v1", StateReady)
	n.checkTree("v1", files)
	if m.RegistryBytes == 0 || m.RegistryBytes > image.Size()/2 {
		t.Errorf("%d bytes of %d were fetched", m.RegistryBytes, image.Size())
	}
	if got, err := os.ReadFile(filepath.Join(dir, "weights", "b.safetensors")); err != nil || !bytes.Equal(got, other) {
		t.Errorf("the wrong file has changed, %v", err)
	}
}

// writeLayout writes blobs as in an OCI image layout, and returns the folder.
func writeLayout(t *testing.T, blobs ...[]byte) string {
	t.Helper()
	dir := t.TempDir()
	for _, b := range blobs {
		peertest.WriteFiles(t, dir, map[string][]byte{"blobs/sha256/" + digest.FromBytes(b).Encoded(): b})
	}
	return dir
}

func TestAdoptImageLayout(t *testing.T) {
	t.Parallel()
	t.Run("model image", func(t *testing.T) {
		t.Parallel()
		r := newRegion(t)
		files := peertest.ModelFiles(1)
		image := r.Push("v1", files)
		var blobs [][]byte
		for _, l := range image.Layers {
			blobs = append(blobs, r.Read("v1", ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: l.Digest, Size: l.Size}))
		}
		n := r.newNodeAdopting("v1", writeLayout(t, blobs...))
		if m := n.reach("v1", StateReady); m.RegistryBytes != 0 || m.Bytes != image.Size() {
			t.Errorf("the node reports %+v", m)
		}
		n.checkTree("v1", files)
	})
	t.Run("ordinary image", func(t *testing.T) {
		t.Parallel()
		r := newRegion(t)
		files := peertest.RawFiles()
		r.PushRaw("raw", files)
		n := r.newNodeAdopting("raw", writeLayout(t, files["config.json"], files["weights/model.gguf"]))
		if m := n.reach("raw", StateReady); m.RegistryBytes != 0 {
			t.Errorf("the node reports %+v", m)
		}
		n.checkTree("raw", files)
	})
	t.Run("damaged blob", func(t *testing.T) {
		t.Parallel()
		r := newRegion(t)
		files := peertest.ModelFiles(1)
		image := r.Push("v1", files)
		var dir string
		for _, l := range image.Layers {
			if l.Size < 1<<20 {
				continue
			}
			dir = writeLayout(t, r.Read("v1", ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: l.Digest, Size: l.Size}))
			peertest.Flip(t, filepath.Join(dir, "blobs", "sha256", l.Digest.Encoded()), l.Size/2)
		}
		n := r.newNodeAdopting("v1", dir)
		m := n.reach("v1", StateReady)
		n.checkTree("v1", files)
		if m.RegistryBytes == 0 || m.RegistryBytes > image.Size()/2 {
			t.Errorf("%d bytes of %d were fetched", m.RegistryBytes, image.Size())
		}
	})
}

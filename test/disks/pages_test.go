package disks

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/disk/hugepage"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// hugeBytesOfCopy writes a file in whole huge pages, and returns how many of its bytes Linux keeps in such pages. XFS splits
// a few pages of a file that grows, where its speculative preallocations end.
func hugeBytesOfCopy(t *testing.T, path string, content []byte, grows bool) int64 {
	t.Helper()
	f, err := os.Create(path)
	must(t, err)
	defer f.Close()
	if !grows {
		must(t, f.Truncate(int64(len(content))))
	}
	for page := range slices.Chunk(content, hugepage.Size) {
		_, err := f.Write(page)
		must(t, err)
	}
	huge, err := disktest.HugeBytes(path)
	must(t, err)
	return huge
}

// pushAsDraft pushes the manifest that a draft of one file has. A node stores its layer as a raw blob.
func (r *region) pushAsDraft(name string, content []byte) image {
	r.t.Helper()
	ctx, m := wait.Context(r.t), image{reference: r.registry.Addr().String() + "/model:raw", files: map[string][]byte{name: content}}
	repo, err := remote.NewRepository(m.reference)
	must(r.t, err)
	repo.PlainHTTP = true
	_, configErr := oras.PushBytes(ctx, repo, ocispec.MediaTypeEmptyJSON, ocispec.DescriptorEmptyJSON.Data)
	layer, layerErr := oras.PushBytes(ctx, repo, "", content)
	manifest := draft.Manifest([]draft.File{{Path: name, Size: layer.Size, SHA256: layer.Digest}})
	_, err = oras.TagBytes(ctx, repo, ocispec.MediaTypeImageManifest, manifest, "raw")
	must(r.t, errors.Join(configErr, layerErr, err))
	return m
}

// TestModelsAreInHugePages compares each way into the page cache with the best pages that this kernel gives a plain copy.
func TestModelsAreInHugePages(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		weights := newWeights(4, 20*hugepage.Size+4096)
		m := r.push("large", map[string][]byte{"weights.bin": weights})
		want := hugeBytesOfCopy(t, r.node.disk.Path("plain"), weights, false)
		check := func(how, dir string) {
			t.Helper()
			if got, err := disktest.HugeBytes(filepath.Join(dir, "weights.bin")); err != nil || got < want {
				t.Errorf("%s: %d bytes are in huge pages, want %d: %v", how, got, want, err)
			}
		}

		dir := r.mount(r.node, m)
		check("delivered", dir)
		if status, err := r.node.Status(t.Context()); err != nil || status.Disk.SmallPages != (want == 0) {
			t.Errorf("the node reports %+v, and a plain file has %d bytes in huge pages: %v", status.Disk, want, err)
		}

		check("from raw layers", r.mount(r.node, r.pushAsDraft("weights.bin", newWeights(5, len(weights)))))

		r.awaitSynced(r.node)
		f, err := os.Open(filepath.Join(dir, "weights.bin"))
		must(t, err)
		must(t, errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()))
		must(t, r.Run(wait.Context(t), "memory", "load", dir))
		check("preloaded", dir)
		must(t, m.compare(dir))

		want = hugeBytesOfCopy(t, r.node.disk.Path("grown"), weights, true)
		must(t, r.Run(wait.Context(t), "pull", m.reference, r.node.disk.Path("pulled")))
		check("pulled", r.node.disk.Path("pulled"))
	})
}

package publish_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// platform returns the manifest for linux/amd64 and its config.
func platform(t *testing.T, repo *registry.Repository, image *model.Image) (m ocispec.Manifest, config []byte) {
	t.Helper()
	if err := json.Unmarshal(fetch(t, repo, image.Manifest), &m); err != nil {
		t.Fatal(err)
	}
	return m, fetch(t, repo, m.Config)
}

// spoilers change an image in the ways in which copy tools do. Each one writes the tag "v1" of
// `to`.
var spoilers = map[string]struct {
	copy func(t *testing.T, from, to *registry.Repository, image *model.Image)
	why  string
}{
	// skopeo does this when it copies one platform to a registry.
	"one platform, compressed": {func(t *testing.T, from, to *registry.Repository, image *model.Image) {
		m, config := platform(t, from, image)
		for i, l := range m.Layers {
			gzipped := gzipOf(t, fetch(t, from, l))
			m.Layers[i] = pushBlob(t, to, ocispec.MediaTypeImageLayerGzip, gzipped)
			m.Layers[i].Annotations = l.Annotations
		}
		pushBlob(t, to, ocispec.MediaTypeImageConfig, config)
		tagAs(t, to, pushManifest(t, to, ocispec.MediaTypeImageManifest, m))
	}, "were compressed"},
	// Some tools copy one platform without changes.
	"one platform": {func(t *testing.T, from, to *registry.Repository, image *model.Image) {
		m, config := platform(t, from, image)
		for _, l := range m.Layers {
			pushBlob(t, to, l.MediaType, fetch(t, from, l))
		}
		pushBlob(t, to, ocispec.MediaTypeImageConfig, config)
		tagAs(t, to, pushManifest(t, to, ocispec.MediaTypeImageManifest, m))
	}, "is not in the registry"},
	// Docker's older formats have no annotations.
	"annotations lost": {func(t *testing.T, from, to *registry.Repository, image *model.Image) {
		m, config := platform(t, from, image)
		for i, l := range m.Layers {
			m.Layers[i] = pushBlob(t, to, l.MediaType, fetch(t, from, l))
		}
		pushBlob(t, to, ocispec.MediaTypeImageConfig, config)
		m.Annotations = nil
		tagAs(t, to, pushManifest(t, to, ocispec.MediaTypeImageManifest, m))
	}, "is not a sha256 digest"},
}

func tagAs(t *testing.T, repo *registry.Repository, desc ocispec.Descriptor) {
	t.Helper()
	if err := repo.Tag(wait.Context(t), desc, "v1"); err != nil {
		t.Fatal(err)
	}
}

// TestCopyRestores pulls and copies images that another tool has changed. The copy has the same
// layers as the original image.
func TestCopyRestores(t *testing.T) {
	t.Parallel()
	tree := usualTree()
	for name, spoil := range spoilers {
		t.Run(name, func(t *testing.T) {
			reg := newServer(t, nil)
			from, spoiled := reg.open("models/good"), reg.open("models/spoiled")
			packed := packTree(t, from, "v1", tree)
			spoil.copy(t, from, spoiled, packed.Image)

			out := filepath.Join(t.TempDir(), "out")
			pulled, err := publish.Pull(wait.Context(t), spoiled, "v1", out, publish.PullConfig{})
			if err != nil {
				t.Fatal(err)
			}
			lost, ok := errors.AsType[*model.OrdinaryError](pulled.Ordinary)
			if !ok || !lost.MetadataLost || !strings.Contains(lost.Error(), spoil.why) {
				t.Errorf("pulled as an ordinary image because %v, want %q", pulled.Ordinary, spoil.why)
			}
			if !maps.EqualFunc(tree, readTree(t, out), bytes.Equal) {
				t.Error("the ordinary image has other files")
			}

			for _, to := range []*registry.Repository{newServer(t, nil).open("models/far"), spoiled} { // the last copy replaces the changed image itself
				result := mustCopy(t, publish.CopyConfig{From: spoiled, To: to, Tag: "v1", ToTag: "v1"})
				if result.Restored == nil || result.Root.Digest != packed.Image.Index.Digest {
					t.Errorf("restored %s because of %v, packed was %s", result.Root.Digest, result.Restored, packed.Image.Index.Digest)
				}
				if diff := cmp.Diff(packed.Image, checkPulled(t, to, "v1", tree)); diff != "" {
					t.Errorf("packed and restored image differ: %s", diff)
				}
			}
		})
	}
}

// TestCopyRestoresHashLayers deletes a part of the metadata, as a garbage collector may do that
// does not know it.
func TestCopyRestoresHashLayers(t *testing.T) {
	t.Parallel()
	from, to := newServer(t, nil).open("models/torn"), newServer(t, nil).open("models/torn")
	tree := usualTree()
	packed := packTree(t, from, "v1", tree)
	if err := from.Blobs().Delete(wait.Context(t), packed.Image.Layers[0].HashesDescriptor()); err != nil {
		t.Fatal(err)
	}
	attach(t, from, packed.Image.Index, "bundle")
	signByTag(t, from, packed.Image.Index, "a")
	if result := mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"}); result.Restored == nil {
		t.Error("the copy lacks a hash layer too")
	}
	checkPulled(t, to, "v1", tree)
	checkSigners(t, to, packed.Image.Index, "a bundle")
}

// TestRestoringVoidsSignatures: somebody has signed an image after another tool had changed it.
func TestRestoringVoidsSignatures(t *testing.T) {
	t.Parallel()
	reg := newServer(t, nil)
	from, spoiled := reg.open("models/good"), reg.open("models/spoiled")
	spoilers["one platform"].copy(t, from, spoiled, packTree(t, from, "v1", usualTree()).Image)
	signed, err := spoiled.Resolve(wait.Context(t), "v1")
	if err != nil {
		t.Fatal(err)
	}
	signByTag(t, spoiled, signed, "a")
	cfg := publish.CopyConfig{From: spoiled, To: reg.open("models/copy"), Tag: "v1", ToTag: "v2"}
	checkLosesSignatures(t, cfg)
	cfg.AllowLostSignatures = true
	mustCopy(t, cfg)
}

// TestCopyOfChangedImages checks that images whose content was changed after they were packed are
// copied unchanged, and not as model images.
func TestCopyOfChangedImages(t *testing.T) {
	t.Parallel()
	from := newServer(t, nil).open("models/changed")
	packed := packTree(t, from, "v1", map[string][]byte{"a.txt": []byte("a"), "b/c.txt": []byte("c")})
	for name, change := range map[string]func(config *ocispec.Image, tar []byte) []byte{
		"another header": func(_ *ocispec.Image, tar []byte) []byte {
			return bytes.Replace(tar, []byte("0000444"), []byte("0000644"), 1)
		},
		"not a tar":     func(_ *ocispec.Image, tar []byte) []byte { return tar[:1000] },
		"bytes behind":  func(_ *ocispec.Image, tar []byte) []byte { return append(tar, 1) },
		"other padding": func(_ *ocispec.Image, tar []byte) []byte { tar[len(tar)-1500] = 1; return tar },
		"built upon": func(config *ocispec.Image, tar []byte) []byte {
			config.History = []ocispec.History{{CreatedBy: "RUN true"}}
			return tar
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, raw := platform(t, from, packed.Image)
			var config ocispec.Image
			if err := json.Unmarshal(raw, &config); err != nil {
				t.Fatal(err)
			}
			changed := change(&config, fetch(t, from, m.Layers[0]))
			m.Layers[0] = pushBlob(t, from, ocispec.MediaTypeImageLayer, changed)
			config.RootFS.DiffIDs[0] = digest.FromBytes(changed)
			raw, err := json.Marshal(config)
			if err != nil {
				t.Fatal(err)
			}
			m.Config = pushBlob(t, from, ocispec.MediaTypeImageConfig, raw)
			desc := pushManifest(t, from, ocispec.MediaTypeImageManifest, m)
			tagAs(t, from, desc)
			to := newServer(t, nil).open("models/changed")
			result := mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"})
			if result.Restored != nil || result.Root.Digest != desc.Digest {
				t.Errorf("copied %s as %+v", desc.Digest, result)
			}
		})
	}
}

// TestCopyOfOnePlatform copies a tag that names the manifest of one platform. Only the index leads
// to the file table.
func TestCopyOfOnePlatform(t *testing.T) {
	t.Parallel()
	from, to := newServer(t, nil).open("models/one"), newServer(t, nil).open("models/one")
	tree := map[string][]byte{"a.txt": []byte("a")}
	packed := packTree(t, from, "v1", tree)
	if err := from.Tag(wait.Context(t), packed.Image.Manifest, "v1-amd64"); err != nil {
		t.Fatal(err)
	}
	result := mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1-amd64"})
	if result.Restored == nil || result.Root.Digest != packed.Image.Index.Digest {
		t.Errorf("copied as %+v", result)
	}
	checkPulled(t, to, "v1-amd64", tree)
	// With Verbatim, the result is exactly this image or an error.
	result = mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1-amd64", Verbatim: true})
	if result.Root.Digest != packed.Image.Manifest.Digest {
		t.Errorf("copied verbatim as %+v", result)
	}
}

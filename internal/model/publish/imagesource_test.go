package publish_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// tarOf returns a tar as other tools write it, with folders and unchanged names.
func tarOf(t *testing.T, tree map[string][]byte, more ...tar.Header) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, name := range slices.Sorted(maps.Keys(tree)) {
		more = append(more, tar.Header{Typeflag: tar.TypeReg, Name: "./" + name, Size: int64(len(tree[name])), Mode: 0o640})
	}
	for _, h := range append([]tar.Header{{Typeflag: tar.TypeDir, Name: "./", Mode: 0o755}}, more...) {
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(tree[strings.TrimPrefix(h.Name, "./")]); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

func gzipOf(t *testing.T, content []byte) []byte {
	t.Helper()
	var buf bytes.Buffer
	buf.Grow(len(content) + len(content)/100) // random bytes grow a little
	w, err := gzip.NewWriterLevel(&buf, gzip.BestSpeed)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(content); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

func zstdOf(t *testing.T, content []byte) []byte {
	t.Helper()
	w, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	return w.EncodeAll(content, nil)
}

// pushArtifact pushes a manifest whose config has the given media type.
func pushArtifact(t *testing.T, repo *registry.Repository, tag, config string, layers ...ocispec.Descriptor) ocispec.Descriptor {
	t.Helper()
	desc := pushManifest(t, repo, ocispec.MediaTypeImageManifest, ociManifest(pushBlob(t, repo, config, []byte("{}")), nil, layers...))
	if err := repo.Tag(wait.Context(t), desc, tag); err != nil {
		t.Fatal(err)
	}
	return desc
}

// named returns a layer with annotations.
func named(desc ocispec.Descriptor, annotations ...string) ocispec.Descriptor {
	desc.Annotations = map[string]string{}
	for i := 0; i < len(annotations); i += 2 {
		desc.Annotations[annotations[i]] = annotations[i+1]
	}
	return desc
}

const (
	modelPackConfig = "application/vnd.cncf.model.config.v1+json"
	kitConfig       = "application/vnd.kitops.modelkit.config.v1+json"
	noConfig        = ocispec.MediaTypeEmptyJSON
	unpacked        = "io.deis.oras.content.unpack"
)

// TestImageSource checks that the files in images of other tools give the same layers as the same
// files in a folder.
func TestImageSource(t *testing.T) {
	t.Parallel()
	size := tier.Pick(1<<20, 17<<20)
	tree := map[string][]byte{
		"config.json": []byte("{}"), "sub dir/模型 1.txt": []byte("x"), "empty": nil,
		"model-1.safetensors": bytesOf(1, size+5), "model-2.safetensors": bytesOf(2, size), "model-3.safetensors": bytesOf(3, size),
	}
	archive := tarOf(t, tree)
	gzipped := gzipOf(t, archive)
	s := newServer(t, nil)
	want := packTree(t, s.open("folder"), "v1", tree).Image.Layers
	for name, push := range map[string]func(repo *registry.Repository) ocispec.Descriptor{
		"modelpack-raw": func(repo *registry.Repository) ocispec.Descriptor {
			var layers []ocispec.Descriptor
			for name, content := range tree {
				layers = append(layers, named(pushBlob(t, repo, "application/vnd.cncf.model.weight.v1.raw", content), "org.cncf.model.filepath", name))
			}
			return pushArtifact(t, repo, "v1", modelPackConfig, layers...)
		},
		"modelpack-tar": func(repo *registry.Repository) ocispec.Descriptor {
			var layers []ocispec.Descriptor
			for name, content := range tree {
				layers = append(layers, pushBlob(t, repo, "application/vnd.cncf.model.weight.v1.tar", tarOf(t, map[string][]byte{name: content})))
			}
			return pushArtifact(t, repo, "v1", modelPackConfig, layers...)
		},
		"modelpack-zstd": func(repo *registry.Repository) ocispec.Descriptor {
			return pushArtifact(t, repo, "v1", modelPackConfig, pushBlob(t, repo, "application/vnd.cncf.model.weight.v1.tar+zstd", zstdOf(t, archive)))
		},
		"kitops-gzip": func(repo *registry.Repository) ocispec.Descriptor {
			return pushArtifact(t, repo, "v1", kitConfig, pushBlob(t, repo, "application/vnd.kitops.modelkit.model.v1.tar+gzip", gzipped))
		},
		"oras-files": func(repo *registry.Repository) ocispec.Descriptor {
			var layers []ocispec.Descriptor
			for name, content := range tree { // the default media type of oras is that of a tar
				layers = append(layers, named(pushBlob(t, repo, ocispec.MediaTypeImageLayer, content), ocispec.AnnotationTitle, name))
			}
			return pushArtifact(t, repo, "v1", noConfig, layers...)
		},
		"oras-folder": func(repo *registry.Repository) ocispec.Descriptor {
			return pushArtifact(t, repo, "v1", "application/vnd.unknown.config.v1+json",
				named(pushBlob(t, repo, ocispec.MediaTypeImageLayerGzip, gzipped), ocispec.AnnotationTitle, "model", unpacked, "true"))
		},
		"tars-without-a-config": func(repo *registry.Repository) ocispec.Descriptor {
			return pushArtifact(t, repo, "v1", noConfig, pushBlob(t, repo, ocispec.MediaTypeImageLayer, archive))
		},
	} {
		t.Run(name, func(t *testing.T) {
			from, to := s.open("from/"+name), s.open("to/"+name)
			root := push(from)
			artifact, err := publish.OpenImageSource(wait.Context(t), from, "v1")
			if err != nil || artifact == nil {
				t.Fatalf("%v, %v", artifact, err)
			}
			defer artifact.Close()
			if artifact.Revision() != root.Digest.String() {
				t.Errorf("revision %s, want %s", artifact.Revision(), root.Digest)
			}
			before := s.blobBytes()
			packed, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: artifact, Target: to, Tag: "v1"})
			if err != nil {
				t.Fatal(err)
			}
			var got, expected []digest.Digest
			for i := range packed.Image.Layers {
				got, expected = append(got, packed.Image.Layers[i].Digest), append(expected, want[i].Digest)
			}
			if diff := cmp.Diff(expected, got); diff != "" {
				t.Error(diff)
			}
			if sent := s.blobBytes() - before; sent > 2*int64(3*size+1<<18) {
				t.Errorf("%d bytes were read: more than twice the model", sent)
			}
		})
	}
}

func TestImageSourceRefused(t *testing.T) {
	t.Parallel()
	s := newServer(t, nil)
	tarType := "application/vnd.cncf.model.weight.v1.tar"
	for name, tc := range map[string]struct {
		push func(repo *registry.Repository)
		want string // part of the error, or "" if the image is copied and not packed
	}{
		"an image": {func(repo *registry.Repository) {
			pushArtifact(t, repo, "v1", ocispec.MediaTypeImageConfig, pushBlob(t, repo, ocispec.MediaTypeImageLayerGzip, []byte("x")))
		}, ""},
		"an image with layers of its own kind": {func(repo *registry.Repository) {
			pushArtifact(t, repo, "v1", ocispec.MediaTypeImageConfig, pushBlob(t, repo, "application/vnd.erofs.layer.v1", []byte("x")))
		}, ""},
		"no files": {func(repo *registry.Repository) {
			pushArtifact(t, repo, "v1", "application/vnd.cncf.helm.config.v1+json", pushBlob(t, repo, "application/vnd.cncf.helm.chart.content.v1.tar+gzip", []byte("x")))
		}, "neither an image that Kubernetes can mount, nor one that consists of named files"},
		"nothing": {func(*registry.Repository) {}, "v1"},
		"a link": {func(repo *registry.Repository) {
			pushArtifact(t, repo, "v1", modelPackConfig, pushBlob(t, repo, tarType, tarOf(t, nil, tar.Header{Typeflag: tar.TypeSymlink, Name: "a", Linkname: "b"})))
		}, `"a" is a link`},
		"a file twice": {func(repo *registry.Repository) {
			pushArtifact(t, repo, "v1", modelPackConfig,
				pushBlob(t, repo, tarType, tarOf(t, map[string][]byte{"a": []byte("1")})), pushBlob(t, repo, tarType, tarOf(t, map[string][]byte{"a": []byte("2")})))
		}, `file "a" comes twice`},
		"a way out": {func(repo *registry.Repository) {
			pushArtifact(t, repo, "v1", modelPackConfig, pushBlob(t, repo, tarType, tarOf(t, nil, tar.Header{Typeflag: tar.TypeReg, Name: "../a"})))
		}, "leaves the model's folder"},
		"no tar": {func(repo *registry.Repository) {
			pushArtifact(t, repo, "v1", modelPackConfig, pushBlob(t, repo, tarType, []byte(strings.Repeat("x", 1024))))
		}, "tar: "},
	} {
		t.Run(name, func(t *testing.T) {
			repo := s.open("refused/" + strings.ReplaceAll(name, " ", "-"))
			tc.push(repo)
			artifact, err := publish.OpenImageSource(wait.Context(t), repo, "v1")
			if tc.want == "" {
				if err != nil || artifact != nil {
					t.Errorf("%v, %v", artifact, err)
				}
				return
			}
			if err == nil {
				defer artifact.Close()
				_, err = publish.Pack(wait.Context(t), publish.PackConfig{Source: artifact, Target: repo, Tag: "packed"})
			}
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("%v, want %q", err, tc.want)
			}
			checkNoTag(t, repo, "packed")
		})
	}
}

// TestImageSourceDamaged checks that a wrong byte is noticed when the layer is read the first time,
// and the second time.
func TestImageSourceDamaged(t *testing.T) {
	t.Parallel()
	tree := map[string][]byte{"model.bin": bytesOf(1, 17<<20)}
	for name, layer := range map[string]func(repo *registry.Repository) ocispec.Descriptor{
		"raw": func(repo *registry.Repository) ocispec.Descriptor {
			return named(pushBlob(t, repo, "application/vnd.cncf.model.weight.v1.raw", tree["model.bin"]), "org.cncf.model.filepath", "model.bin")
		},
		"tar": func(repo *registry.Repository) ocispec.Descriptor {
			return pushBlob(t, repo, "application/vnd.cncf.model.weight.v1.tar", tarOf(t, tree))
		},
	} {
		for _, reading := range []int{1, 2} {
			s := newServer(t, nil)
			from, to := s.open("from"), s.open("to")
			blob := layer(from)
			pushArtifact(t, from, "v1", modelPackConfig, blob)
			seen := 0
			s.set(func(r *http.Request) registryserver.Fault {
				if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, blob.Digest.String()) {
					if seen++; seen == reading {
						return registryserver.Fault{At: 5 << 20, Flip: true}
					}
				}
				return registryserver.Fault{}
			})
			artifact, err := publish.OpenImageSource(wait.Context(t), from, "v1")
			if err != nil {
				t.Fatal(err)
			}
			_, err = publish.Pack(wait.Context(t), publish.PackConfig{Source: artifact, Target: to, Tag: "v1"})
			artifact.Close()
			if _, noticed := errors.AsType[*publish.ChecksumError](err); seen >= reading && !noticed && (err == nil || !strings.Contains(err.Error(), "the bytes that arrived are")) {
				t.Errorf("%s, reading %d: %v", name, reading, err)
			}
			if err != nil {
				checkNoTag(t, to, "v1")
			}
		}
	}
}

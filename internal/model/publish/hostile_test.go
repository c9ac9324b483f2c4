package publish

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// bytesSource is a model in memory.
type bytesSource map[string]string

func (s bytesSource) List(context.Context) ([]model.File, error) {
	var files []model.File
	for p, c := range s {
		files = append(files, model.File{Path: p, Size: int64(len(c))})
	}
	return files, nil
}

func (s bytesSource) Open(_ context.Context, p string, offset int64, _ readahead.Caller) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader(s[p][offset:])), nil
}

// forgery is a model image of which a test changes parts before it is pushed.
type forgery struct {
	layers   []model.Layer
	tars     [][]byte
	config   func(*ocispec.Image)
	manifest func(*ocispec.Manifest)
	index    func(*ocispec.Index)
	table    func([]byte) []byte
}

func newForgery(t testing.TB, files bytesSource) *forgery {
	t.Helper()
	list, err := files.List(wait.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	layers, groups, err := model.PlanLayers(list)
	if err != nil {
		t.Fatal(err)
	}
	f := &forgery{}
	for i := range layers {
		stream := newLayerStream(files, layers[i], groups[i], new(streamCounts))
		raw := make([]byte, layers[i].Size)
		if _, err := stream.fillBuffer(wait.Context(t), raw); err != nil {
			t.Fatal(err)
		}
		layer, _ := stream.describeLayer()
		f.layers = append(f.layers, layer)
		f.tars = append(f.tars, raw)
	}
	return f
}

// replaceTar replaces the content of a layer. It also changes the digest and the pieces root, as an
// attacker would.
func (f *forgery) replaceTar(i int, raw []byte) {
	var hasher model.PieceHasher
	hasher.Write(raw)
	hashes, root := hasher.Sum()
	wire, _ := hashes.MarshalBinary()
	f.tars[i] = raw
	f.layers[i].Digest, f.layers[i].Root, f.layers[i].Hashes = digest.FromBytes(raw), root, digest.FromBytes(wire)
}

// images is a repository with one image, which has the tag "t".
type images struct {
	root  ocispec.Descriptor
	blobs map[digest.Digest][]byte
}

func (s *images) push(d model.Document) ocispec.Descriptor {
	s.blobs[d.Desc.Digest] = d.Raw
	return d.Desc
}

func (s *images) Resolve(context.Context, string) (ocispec.Descriptor, error) { return s.root, nil }

func (s *images) Exists(_ context.Context, desc ocispec.Descriptor) (bool, error) {
	return s.blobs[desc.Digest] != nil, nil
}

func (s *images) Fetch(_ context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
	if s.blobs[desc.Digest] == nil {
		return nil, errdef.ErrNotFound
	}
	return io.NopCloser(bytes.NewReader(s.blobs[desc.Digest])), nil
}

func (s *images) OpenRangeWith(
	ctx context.Context, desc ocispec.Descriptor, off, n int64, _ registry.ReadOptions,
) (io.ReadCloser, error) {
	return s.OpenRange(ctx, desc, off, n)
}

func (s *images) OpenRange(_ context.Context, desc ocispec.Descriptor, off, n int64) (io.ReadCloser, error) {
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(s.blobs[desc.Digest]), off, n)), nil
}

func document(mediaType string, raw []byte) model.Document {
	return model.Document{Desc: ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}, Raw: raw}
}

func jsonDocument(t testing.TB, mediaType string, v any) model.Document {
	t.Helper()
	raw, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return document(mediaType, raw)
}

// publish returns a repository with the image.
func (f *forgery) publish(t testing.TB) *images {
	t.Helper()
	store := &images{blobs: map[digest.Digest][]byte{}}
	push := store.push
	docs, err := model.DescribeImage(f.layers)
	if err != nil {
		t.Fatal(err)
	}
	var config ocispec.Image
	var manifest ocispec.Manifest
	var index ocispec.Index
	for raw, into := range map[*model.Document]any{&docs.Configs[0]: &config, &docs.Manifests[0]: &manifest, &docs.Index: &index} {
		if err := json.Unmarshal(raw.Raw, into); err != nil {
			t.Fatal(err)
		}
	}
	if f.table != nil {
		table := push(document(model.MediaTypeFileTable, f.table(docs.Table.Raw)))
		manifest.Annotations[model.AnnotationFileTable] = table.Digest.String()
		manifest.Annotations[model.AnnotationFileTableSize] = strconv.FormatInt(table.Size, 10)
	}
	push(docs.Table)
	for i, raw := range f.tars {
		store.blobs[f.layers[i].Digest] = raw
	}
	if f.config != nil {
		f.config(&config)
	}
	manifest.Config = push(jsonDocument(t, ocispec.MediaTypeImageConfig, config))
	if f.manifest != nil {
		f.manifest(&manifest)
	}
	platform := index.Manifests[0].Platform
	index.Manifests[0] = push(jsonDocument(t, ocispec.MediaTypeImageManifest, manifest))
	index.Manifests[0].Platform = platform
	if f.index != nil {
		f.index(&index)
	}
	store.root = push(jsonDocument(t, ocispec.MediaTypeImageIndex, index))
	return store
}

var smallModel = bytesSource{"a.json": "{}", "sub/b.txt": "hello", "sub/c.txt": ""}

// TestHostileImages pulls images with wrong metadata. If the metadata is wrong, the image is pulled
// as an ordinary one. If the content of a layer is wrong, it is rejected.
func TestHostileImages(t *testing.T) {
	tests := map[string]struct {
		forge func(f *forgery)
		// ordinary is a part of the reason why the image is pulled as an ordinary one, or "".
		ordinary string
		// refused is a part of the error of Pull, or "" if the files are right.
		refused string
	}{
		"untouched": {func(*forgery) {}, "", ""},
		"path leaves the model's folder": {func(f *forgery) {
			f.layers[0].Files[0].Path = "../a.json"
		}, "leaves the model's folder", ""},
		"absolute path": {func(f *forgery) {
			f.layers[0].Files[0].Path = "/etc/passwd"
		}, "is absolute", ""},
		"whiteout": {func(f *forgery) {
			f.layers[0].Files[0].Path = ".wh.a"
		}, "whiteout", ""},
		"duplicate": {func(f *forgery) {
			f.layers[1].Files[1].Path = f.layers[1].Files[0].Path
		}, "appears twice", ""},
		"duplicate over layers": {func(f *forgery) {
			f.layers = append(f.layers, f.layers[0])
			f.tars = append(f.tars, f.tars[0])
		}, "appears twice", ""},
		"case clash": {func(f *forgery) {
			f.layers[1].Files[1].Path = "sub/B.txt"
			slices.Reverse(f.layers[1].Files)
		}, "only by case", ""},
		"file is a directory": {func(f *forgery) {
			f.layers[0].Files[0].Path = "sub"
		}, "both a file and a directory", ""},
		"not sorted": {func(f *forgery) { slices.Reverse(f.layers[1].Files) }, "not sorted", ""},
		"wrong file size": {func(f *forgery) {
			f.layers[0].Files[0].Size = 1 << 20
		}, "its files make", ""},
		"negative size": {func(f *forgery) { f.layers[0].Files[0].Size = -1 }, "out of range", ""},
		"huge size":     {func(f *forgery) { f.layers[0].Files[0].Size = 1<<63 - 1 }, "out of range", ""},
		"wrong offset":  {func(f *forgery) { f.layers[0].Files[0].Offset = 8192 }, "format 1 puts it", ""},
		"no files": {func(f *forgery) {
			f.table = func(raw []byte) []byte {
				return bytes.Replace(raw, []byte(`"members":[{`), []byte(`"members":[],"x":[{`), 1)
			}
		}, "no files", ""},
		"no root":          {func(f *forgery) { f.layers[0].Root = model.Hash{} }, "no pieces root", ""},
		"digest of sha512": {func(f *forgery) { f.layers[0].Hashes = digest.SHA512.FromString("") }, "not a sha256", ""},
		"wrong file digest": {func(f *forgery) {
			f.layers[1].Files[0].SHA256 = digest.FromString("other")
		}, "", "the file table says"},
		"tar with other content": {func(f *forgery) {
			f.replaceTar(0, bytes.Replace(f.tars[0], []byte("{}"), []byte("[]"), 1))
		}, "", "the file table says"},
		"tar with another name": {func(f *forgery) {
			f.replaceTar(0, bytes.Replace(f.tars[0], []byte("a.json"), []byte("b.json"), 1))
		}, "", "contradicts the file table"},
		"tar with a link": {func(f *forgery) {
			raw := bytes.Clone(f.tars[0])
			raw[4096-512+156] = tar.TypeSymlink
			f.replaceTar(0, raw)
		}, "", "contradicts the file table"},
		"tar with bytes in the padding": {func(f *forgery) {
			raw := bytes.Clone(f.tars[0])
			raw[4096+2] = 'x'
			f.replaceTar(0, raw)
		}, "", "contradicts the file table"},
		"annotation names another file": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Layers[0].Annotations[model.AnnotationFilePath] = "b.json" }
		}, model.AnnotationFilePath, ""},
		"annotation has another size": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) {
				m.Layers[0].Annotations[model.AnnotationFileMetadata] = `{"name":"a.json","mode":292,"size":3,"mtime":"1970-01-01T00:00:00Z","typeflag":48}`
			}
		}, "describes another file", ""},
		"annotation is no JSON": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Layers[0].Annotations[model.AnnotationFileMetadata] = `{` }
		}, model.AnnotationFileMetadata, ""},
		"annotation has another root": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Layers[0].Annotations[model.AnnotationRoot] = f.layers[1].Root.String() }
		}, model.AnnotationRoot, ""},
		"compressed layer": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Layers[0].MediaType = ocispec.MediaTypeImageLayerGzip }
		}, "were compressed", ""},
		"manifest has another size": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Layers[0].Size++ }
		}, "manifest says", "EOF"},
		"too many layers": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Layers = slices.Repeat(m.Layers, model.MaxLayers) }
		}, "it may have 1 to 256", ""},
		"table has more layers": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Layers = m.Layers[:1] }
			f.config = func(c *ocispec.Image) { c.RootFS.DiffIDs = c.RootFS.DiffIDs[:1] }
		}, "its file table has 2", ""},
		"config lists other layers": {func(f *forgery) {
			f.config = func(c *ocispec.Image) { slices.Reverse(c.RootFS.DiffIDs) }
		}, "other layers than the manifest", ""},
		"huge config": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Config.Size = 1 << 40 }
		}, "", "the limit is"},
		"huge manifest": {func(f *forgery) {
			f.index = func(i *ocispec.Index) { i.Manifests[0].Size = model.MaxManifest + 1 }
		}, "", "the limit is"},
		"huge table": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) {
				m.Annotations[model.AnnotationFileTableSize] = fmt.Sprint(model.MaxTable + 1)
			}
		}, "the limit is", ""},
		"table is no JSON": {func(f *forgery) {
			f.table = func([]byte) []byte { return []byte("[{]") }
		}, "invalid character", ""},
		"another format": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Annotations[model.AnnotationFormat] = "2" }
		}, "use a newer Shoal", ""},
		"no format": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Annotations = nil }
			f.config = func(c *ocispec.Image) { c.Config.Labels = nil }
		}, "Shoal did not pack it", ""},
		"no annotations": {func(f *forgery) {
			f.manifest = func(m *ocispec.Manifest) { m.Annotations = nil }
		}, "lost its model metadata", ""},
		"no manifest": {func(f *forgery) {
			f.index = func(i *ocispec.Index) { i.Manifests = nil }
		}, "no manifest for linux", "has no manifest"},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			f := newForgery(t, smallModel)
			tc.forge(f)
			store := f.publish(t)
			_, err := model.Resolve(wait.Context(t), store, "t")
			if _, ok := errors.AsType[*model.OrdinaryError](err); ok != (tc.ordinary != "") || ok && !strings.Contains(err.Error(), tc.ordinary) {
				t.Errorf("resolved with %v, want %q", err, tc.ordinary)
			}
			parent := t.TempDir()
			out := filepath.Join(parent, "out")
			_, err = Pull(wait.Context(t), store, "t", out, PullConfig{})
			if tc.refused != "" {
				if err == nil || !strings.Contains(err.Error(), tc.refused) {
					t.Errorf("pulled with %v, want %q", err, tc.refused)
				}
				if _, err := os.Lstat(out); err == nil {
					t.Error("a part of the image is visible")
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if left, err := os.ReadDir(parent); err != nil || len(left) != 1 {
				t.Errorf("left behind: %v %v", left, err)
			}
			got, err := os.ReadFile(filepath.Join(out, "a.json"))
			if err != nil || string(got) != smallModel["a.json"] {
				t.Errorf("a.json is %q, %v", got, err)
			}
		})
	}
}

func TestFetchHashLayerRefusesWrongRoot(t *testing.T) {
	f := newForgery(t, smallModel)
	store := &images{blobs: map[digest.Digest][]byte{}}
	l := f.layers[0]
	other := f.layers[1].Root
	l.Hashes = digest.FromBytes(other[:])
	store.blobs[l.Hashes] = other[:]
	if _, err := model.FetchHashLayer(wait.Context(t), store, l); !errors.Is(err, model.ErrRootMismatch) {
		t.Errorf("hash layer of other bytes: %v", err)
	}
}

// TestPullWithoutRoom checks that Pull reports a full disk before it receives anything.
func TestPullWithoutRoom(t *testing.T) {
	const size = 1 << 49 // 512 TiB
	l, err := model.NewLayer([]model.File{{Path: "big.bin", Size: size}})
	if err != nil {
		t.Fatal(err)
	}
	l.Digest, l.Hashes, l.Files[0].SHA256 = digest.FromString("layer"), digest.FromString("hashes"), digest.FromString("file")
	l.Root[0] = 1
	parent := t.TempDir()
	_, err = Pull(wait.Context(t), (&forgery{layers: []model.Layer{l}}).publish(t), "t", filepath.Join(parent, "out"), PullConfig{})
	if err == nil || !strings.Contains(err.Error(), "needs 512TiB more") || !strings.Contains(err.Error(), "free space") {
		t.Errorf("error %v", err)
	}
	if left, err := os.ReadDir(parent); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

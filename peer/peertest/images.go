package peertest

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// ModelFiles returns the files of a model with two layers. The weights depend on seed.
func ModelFiles(seed uint64) map[string][]byte {
	weights := make([]byte, 3<<20+12345)
	storetest.Fill(weights, seed)
	return map[string][]byte{
		"config.json": []byte(`{"layers": 2}`), "empty": {}, "weights/a.safetensors": weights,
		"weights/b.safetensors": bytes.Repeat([]byte{byte(seed)}, 700_001),
	}
}

// SmallFiles is ModelFiles for tests that need only one piece. In make test-long, they are the same.
func SmallFiles(seed uint64) map[string][]byte {
	files := ModelFiles(seed)
	for name, content := range files {
		files[name] = content[:min(len(content), tier.Pick(100_000, len(content)))]
	}
	return files
}

// RawFiles returns one file that is too small for a swarm (see package transfer), and one that is not.
func RawFiles() map[string][]byte {
	large := make([]byte, 4<<20+12345)
	storetest.Fill(large, 2)
	return map[string][]byte{"config.json": []byte("{}"), "weights/model.gguf": large}
}

// Open opens the repository of a tag.
func (r *Region) Open(tag string) *registry.Repository {
	r.T.Helper()
	return r.OpenAt(r.Reference(tag))
}

// OpenAt opens the repository of a reference.
func (r *Region) OpenAt(reference string) *registry.Repository {
	r.T.Helper()
	repo, err := registry.Open(reference, registry.Config{
		PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential),
		Retry: registry.Retry{Tries: 2, Base: time.Millisecond, Max: 2 * time.Millisecond},
	})
	if err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(repo.Close)
	return repo
}

// Push pushes a model image.
func (r *Region) Push(tag string, files map[string][]byte) *model.Image {
	r.T.Helper()
	return r.PushTo(r.Open(tag), tag, files)
}

// PushTo pushes a model image to another repository.
func (r *Region) PushTo(repo *registry.Repository, tag string, files map[string][]byte) *model.Image {
	r.T.Helper()
	dir := r.T.TempDir()
	WriteFiles(r.T, dir, files)
	from, err := folder.Open(dir, folder.Config{})
	if err != nil {
		r.T.Fatal(err)
	}
	var result *publish.PackResult
	r.Registry.Uncounted(func() {
		result, err = publish.Pack(wait.Context(r.T), publish.PackConfig{Source: from, Target: repo, Tag: tag})
	})
	if err != nil {
		r.T.Fatal(err)
	}
	return result.Image
}

// PushBlob pushes a blob of size bytes, and returns it.
func (r *Region) PushBlob(size int, seed uint64) (digest.Digest, []byte) {
	r.T.Helper()
	content := make([]byte, size)
	storetest.Fill(content, seed)
	return r.push(r.Open("any"), ocispec.MediaTypeImageLayer, content).Digest, content
}

func (r *Region) push(repo *registry.Repository, mediaType string, content []byte) ocispec.Descriptor {
	r.T.Helper()
	desc := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	if err := repo.Push(wait.Context(r.T), desc, bytes.NewReader(content)); err != nil {
		r.T.Fatal(err)
	}
	return desc
}

// PushRaw pushes an ordinary image (ModelPack) whose layers are the files themselves.
func (r *Region) PushRaw(tag string, files map[string][]byte) ocispec.Manifest {
	r.T.Helper()
	repo := r.Open(tag)
	m := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest}
	m.Config = r.push(repo, "application/vnd.cncf.model.config.v1+json", []byte("{}"))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		layer := r.push(repo, "application/vnd.cncf.model.weight.v1.raw", files[name])
		layer.Annotations = map[string]string{"org.cncf.model.filepath": name}
		m.Layers = append(m.Layers, layer)
	}
	r.PushManifest(tag, m)
	return m
}

// PushTar pushes an ordinary image with one tar layer.
func (r *Region) PushTar(tag string, files map[string][]byte) {
	r.T.Helper()
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	for name, content := range files {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))}); err != nil {
			r.T.Fatal(err)
		}
		if _, err := w.Write(content); err != nil {
			r.T.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		r.T.Fatal(err)
	}
	repo := r.Open(tag)
	r.PushManifest(tag, ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: r.push(repo, ocispec.MediaTypeImageConfig, []byte("{}")),
		Layers: []ocispec.Descriptor{r.push(repo, ocispec.MediaTypeImageLayer, layer.Bytes())},
	})
}

// PushManifest pushes a manifest.
func (r *Region) PushManifest(tag string, m ocispec.Manifest) {
	r.T.Helper()
	raw, err := json.Marshal(m)
	if err != nil {
		r.T.Fatal(err)
	}
	desc := ocispec.Descriptor{MediaType: m.MediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
	if err := r.Open(tag).PushReference(wait.Context(r.T), desc, bytes.NewReader(raw), tag); err != nil {
		r.T.Fatal(err)
	}
}

// Read returns a blob or manifest from the repository of a tag.
func (r *Region) Read(tag string, desc ocispec.Descriptor) []byte {
	r.T.Helper()
	body, err := r.Open(tag).Fetch(wait.Context(r.T), desc)
	if err != nil {
		r.T.Fatal(err)
	}
	defer body.Close()
	raw, err := io.ReadAll(body)
	if err != nil {
		r.T.Fatal(err)
	}
	return raw
}

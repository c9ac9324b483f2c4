package test

import (
	"bytes"
	"encoding/json"
	"io"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestRootOfOtherBytes pushes an image that names the layers of another image, but with the hashes of other bytes. The author of such
// an image must not be able to damage the other image.
func TestRootOfOtherBytes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, tags := range map[string][]string{
		"the wrong image comes first": {"evil", "v1"},
		"the wrong image comes later": {"v1", "evil"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 2)
			honest, files := r.addAnyModel()
			pushLie(t, openRepository(t, r.upstream.host+"/models/m"), honest, "evil")
			r.setDesired(tags[0])
			for _, n := range r.Nodes {
				r.until("the node reports its progress", func() bool {
					m := r.report(n, tags[0])
					return m.State == "Ready" || m.Error != ""
				})
			}
			r.setDesired("v1", "evil")
			r.awaitFiles(honest, files, r.Nodes...)
			for _, n := range r.Nodes {
				var said string
				r.until("the wrong image is found", func() bool {
					m := r.report(n, "evil")
					if m.State == "Ready" {
						t.Fatal("the wrong image is available")
					}
					said = m.Error
					return m.State == "Failed"
				})
				t.Log(said)
			}
			r.awaitFiles(honest, files, r.Nodes...)
			if m := r.awaitReady(r.Nodes[0], "v1"); m.Bytes != m.Total {
				t.Errorf("%+v", m)
			}
		})
	}
}

// pushLie pushes a copy of image as tag. Its largest layer has the root and the hash layer of other bytes.
func pushLie(t *testing.T, repo *remote.Repository, image *model.Image, tag string) {
	t.Helper()
	layers := append([]model.Layer(nil), image.Layers...)
	big := 0
	for i := range layers {
		if layers[i].Size > layers[big].Size {
			big = i
		}
	}
	other := make([]byte, layers[big].Size)
	_, _ = rand.NewChaCha8([32]byte{99}).Read(other) // never fails
	var hasher model.PieceHasher
	_, _ = hasher.Write(other) // never fails
	hashes, root := hasher.Sum()
	wire, err := hashes.MarshalBinary()
	if err != nil {
		t.Fatal(err)
	}
	layers[big].Root = root
	layers[big].Hashes = push(t, repo, model.MediaTypeHashLayer, wire).Digest
	table, err := json.Marshal(layers)
	if err != nil {
		t.Fatal(err)
	}
	tableDesc := push(t, repo, model.MediaTypeFileTable, table)

	var index ocispec.Index
	fetchJSON(t, repo, image.Index, &index)
	lie := func(annotations map[string]string) {
		annotations[model.AnnotationFileTable] = tableDesc.Digest.String()
		annotations[model.AnnotationFileTableSize] = strconv.FormatInt(tableDesc.Size, 10)
	}
	for i, desc := range index.Manifests {
		if desc.Platform.OS != "linux" {
			continue // the metadata image stays unchanged
		}
		var manifest ocispec.Manifest
		fetchJSON(t, repo, desc, &manifest)
		lie(manifest.Annotations)
		manifest.Layers[big].Annotations[model.AnnotationRoot] = root.String()
		text, err := json.Marshal(manifest)
		if err != nil {
			t.Fatal(err)
		}
		pushed := push(t, repo, desc.MediaType, text)
		index.Manifests[i].Digest, index.Manifests[i].Size = pushed.Digest, pushed.Size
	}
	text, err := json.Marshal(index)
	if err != nil {
		t.Fatal(err)
	}
	desc := content.NewDescriptorFromBytes(ocispec.MediaTypeImageIndex, text)
	if err := repo.PushReference(wait.Context(t), desc, bytes.NewReader(text), tag); err != nil {
		t.Fatal(err)
	}
}

func push(t *testing.T, repo *remote.Repository, mediaType string, b []byte) ocispec.Descriptor {
	t.Helper()
	desc := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(b), Size: int64(len(b))}
	if err := repo.Push(wait.Context(t), desc, bytes.NewReader(b)); err != nil {
		t.Fatal(err)
	}
	return desc
}

func fetchJSON(t *testing.T, repo *remote.Repository, desc ocispec.Descriptor, v any) {
	t.Helper()
	rc, err := repo.Fetch(wait.Context(t), desc)
	if err != nil {
		t.Fatal(err)
	}
	defer rc.Close()
	text, err := io.ReadAll(rc)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, v); err != nil {
		t.Fatal(err)
	}
}

package peer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestContradiction: a manifest gives a layer the pieces root of other bytes than those of its digest, and a registry
// delivers the other bytes. When the node computes the sha256, it withdraws the model and reports why. Nobody gets the
// bytes under the digest.
func TestContradiction(t *testing.T) {
	t.Parallel()
	for name, hash := range map[string]func(*testing.T, *node, model.Layer){
		"always": func(_ *testing.T, n *node, _ model.Layer) {
			n.alwaysHash = true
			n.restart(0)
		},
		"the full check": func(t *testing.T, n *node, _ model.Layer) {
			if err := n.verifyAll(wait.Context(t)); err != nil {
				t.Fatal(err)
			}
		},
		"an image volume": func(_ *testing.T, n *node, _ model.Layer) {
			wrong := n.region.Desired("wrong")
			wrong.ImageVolume = true
			n.region.DesireModels(wrong)
		},
		"a pull": func(t *testing.T, n *node, layer model.Layer) {
			n.region.SetFault(nil)
			if got, _, err := n.region.ReadBlob(wait.Context(t), n.Images(), layer.Digest, 0, layer.Size-1); err == nil || len(got) > 0 {
				t.Errorf("containerd has got %d bytes, %v", len(got), err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			layer := largestLayer(r.Push("v1", peertest.ModelFiles(1)))
			otherRoot := r.pushContradiction("v1", layer)
			r.Desire("wrong")
			n := r.newNode()
			n.reach("wrong", StateReady)
			hash(t, n, layer)
			n.checkContradiction(layer, otherRoot)

			r.SetFault(nil)
			got, _, err := r.ReadBlob(wait.Context(t), n.Images(), layer.Digest, 0, layer.Size)
			if err != nil || digest.FromBytes(got) != layer.Digest {
				t.Errorf("the next pull gets %s, %v", digest.FromBytes(got), err)
			}
		})
	}
}

func largestLayer(img *model.Image) model.Layer {
	return slices.MaxFunc(img.Layers, func(a, b model.Layer) int { return cmp.Compare(a.Size, b.Size) })
}

// TestKnownContradiction: a node was killed after it had found the contradiction, and before it had withdrawn the model.
func TestKnownContradiction(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	layer := largestLayer(r.Push("v1", peertest.ModelFiles(1)))
	otherRoot := r.pushContradiction("v1", layer)
	n := r.newNode()
	n.stop()
	n.storeContradiction("wrong", layer.Digest)
	if _, err := os.Stat(n.tree("wrong") + "/"); err != nil {
		t.Fatal(err)
	}
	r.Desire("wrong")
	n.start()
	n.checkContradiction(layer, otherRoot)
}

// pushContradiction copies the image of tag to the tag "wrong", with another pieces root for layer. The registry then
// delivers the bytes of that root.
func (r *region) pushContradiction(tag string, layer model.Layer) (otherRoot model.Hash) {
	r.T.Helper()
	ctx := wait.Context(r.T)
	content := r.Read(tag, ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: layer.Digest, Size: layer.Size})
	at := layer.Size / 2
	content[at] ^= 0xff
	hashes, otherRoot := hashPieces(content)
	if err := r.Control.PutHashes(ctx, wire.Key{Digest: layer.Digest, Root: otherRoot}, layer.Size, hashes); err != nil {
		r.T.Fatal(err)
	}
	r.pushForgery(tag, layer.Root.String(), otherRoot.String())
	r.SetFault(flipByte(r.T, layer, at))
	return otherRoot
}

// pushForgery copies the image of tag to the tag "wrong", and replaces a hash in its metadata.
func (r *region) pushForgery(tag, right, forged string) {
	r.T.Helper()
	ctx, repo := wait.Context(r.T), r.Open(tag)
	var index ocispec.Index
	top, err := repo.Resolve(ctx, tag)
	if err != nil {
		r.T.Fatal(err)
	}
	if err := json.Unmarshal(r.Read(tag, top), &index); err != nil {
		r.T.Fatal(err)
	}
	var m ocispec.Manifest
	if err := json.Unmarshal(r.Read(tag, index.Manifests[0]), &m); err != nil {
		r.T.Fatal(err)
	}
	// A root is in the file table, and in the manifest, which names the table.
	old, table := m.Annotations[model.AnnotationFileTable], ocispec.Descriptor{MediaType: model.MediaTypeFileTable}
	table.Digest = digest.Digest(old)
	if _, err := fmt.Sscan(m.Annotations[model.AnnotationFileTableSize], &table.Size); err != nil {
		r.T.Fatal(err)
	}
	files := strings.ReplaceAll(string(r.Read(tag, table)), right, forged)
	table.Digest = digest.FromString(files)
	if err := repo.Push(ctx, table, strings.NewReader(files)); err != nil {
		r.T.Fatal(err)
	}
	raw, err := json.Marshal(m)
	if err != nil {
		r.T.Fatal(err)
	}
	raw = []byte(strings.NewReplacer(right, forged, old, table.Digest.String()).Replace(string(raw)))
	desc := ocispec.Descriptor{MediaType: m.MediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
	if err := repo.PushReference(ctx, desc, bytes.NewReader(raw), "wrong"); err != nil {
		r.T.Fatal(err)
	}
}

// flipByte returns a fault: the byte at off of the layer is wrong in every answer.
func flipByte(t *testing.T, layer model.Layer, off int64) func(*http.Request) registryserver.Fault {
	return func(req *http.Request) registryserver.Fault {
		if peertest.BlobOf(req) != layer.Digest.String() {
			return registryserver.Fault{}
		}
		from, to := int64(0), layer.Size-1
		if s := req.Header.Get("Range"); s != "" {
			if _, err := fmt.Sscanf(s, "bytes=%d-%d", &from, &to); err != nil {
				t.Errorf("range %q: %v", s, err)
			}
		}
		if off < from || off > to {
			return registryserver.Fault{}
		}
		return registryserver.Fault{At: off - from, Flip: true}
	}
}

func hashPieces(content []byte) (model.HashLayer, model.Hash) {
	var hasher model.PieceHasher
	_, _ = hasher.Write(content) // never fails
	return hasher.Sum()
}

// storeContradiction writes into the store of a stopped node what a node has that was killed at the wrong moment. See
// TestKnownContradiction.
func (n *node) storeContradiction(tag string, layer digest.Digest) {
	n.t.Helper()
	ctx, s := wait.Context(n.t), peertest.OpenStore(n.t, n.dir, 0)
	img, err := image.Read(ctx, n.region.Open(tag), tag, image.TableRoom(0))
	if err != nil {
		n.t.Fatal(err)
	}
	var wrong *store.Blob
	for _, spec := range img.Specs() {
		content := n.region.Read(tag, ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: spec.Digest, Size: spec.Size})
		spec.Hashes, _ = hashPieces(content)
		blob, err := s.CreateBlob(ctx, spec)
		if err != nil {
			n.t.Fatal(err)
		}
		if _, err := blob.WriteAt(content, 0); err != nil {
			n.t.Fatal(err)
		}
		for i := range blob.NumPieces() {
			if err := blob.MarkPiece(i); err != nil {
				n.t.Fatal(err)
			}
		}
		if spec.Digest == layer {
			wrong = blob
			continue
		}
		if err := blob.Close(); err != nil {
			n.t.Fatal(err)
		}
	}
	if _, err := img.MakeAvailable(ctx, s, tag, n.saved.MayUnpack); err != nil {
		n.t.Fatal(err)
	}
	if _, ok := errors.AsType[*store.CorruptError](wrong.VerifyDigest(ctx)); !ok {
		n.t.Fatal("the layer does not contradict its manifest")
	}
	if err := errors.Join(wrong.Close(), s.Close()); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) checkContradiction(layer model.Layer, otherRoot model.Hash) {
	t := n.t
	t.Helper()
	m := n.reach("wrong", StateFailed)
	want := fmt.Sprintf("blob %s: the pieces root %s that its manifest gives is that of", layer.Digest, otherRoot)
	if !strings.Contains(m.Error, want) || !strings.Contains(m.Error, "pack the model again") {
		t.Errorf("got %q, want %q", m.Error, want)
	}
	wait.Until(t, func() error {
		if _, err := os.Stat(n.tree("wrong") + "/"); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the model is still available: %w", err)
		}
		return nil
	})
	if b, err := n.store.OpenVerified(wait.Context(t), layer.Digest); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("the store gives the blob under its digest: %v, %v", b, err)
	}
	layer.Root = otherRoot
	blob, err := n.store.OpenBlob(wait.Context(t), store.LayerKey(layer))
	if err != nil {
		t.Fatal(err)
	}
	if _, ok := errors.AsType[*store.CorruptError](blob.VerifyDigest(wait.Context(t))); !ok {
		t.Error("the store does not remember the contradiction")
	}
	if err := blob.Close(); err != nil {
		t.Error(err)
	}
}

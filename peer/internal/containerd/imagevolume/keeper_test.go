package imagevolume

import (
	"errors"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestUnverifiedLayerIsNotLinked: a layer whose pieces are right may still have another sha256 than its digest.
func TestUnverifiedLayerIsNotLinked(t *testing.T) {
	r := peertest.NewRegion(t)
	layer := r.Push("v1", peertest.ModelFiles(1)).Layers[0]
	content := r.Read("v1", ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: layer.Digest, Size: layer.Size})
	var hasher model.PieceHasher
	_, _ = hasher.Write(content) // never fails
	hashes, root := hasher.Sum()
	s := peertest.OpenStore(t, t.TempDir(), 0)
	defer s.Close()
	liar := layer
	liar.Digest = digest.FromString("the layer of another image")
	for _, l := range []model.Layer{layer, liar} {
		blob, err := s.CreateBlob(wait.Context(t), store.Spec{Digest: l.Digest, Size: l.Size, Root: root, Hashes: hashes, Layer: &l})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := blob.WriteAt(content, 0); err != nil {
			t.Fatal(err)
		}
		for i := range blob.NumPieces() {
			if err := blob.MarkPiece(i); err != nil {
				t.Fatal(err)
			}
		}
		_ = blob.VerifyDigest(wait.Context(t)) // checkVerified has the result
		if err := checkVerified(wait.Context(t), s, blob.Key()); errors.Is(err, errUnverified) != (l.Digest == liar.Digest) {
			t.Errorf("%s: %v", l.Digest, err)
		}
		if err := blob.Close(); err != nil {
			t.Error(err)
		}
	}
}

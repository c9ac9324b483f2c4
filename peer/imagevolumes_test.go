package peer

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestImageVolumeWithoutContainerd: a model is not ready for image volumes until containerd has it, and the report says why.
// TestImageVolume in test/e2e has a real containerd.
func TestImageVolumeWithoutContainerd(t *testing.T) {
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	v1 := r.Desired("v1")
	v1.ImageVolume, v1.Tier = true, wire.TierMemory
	r.DesireModels(v1)
	n := r.newNode(func(c *Config) { c.ContainerdSocket = filepath.Join(t.TempDir(), "missing.sock") })
	if m := n.reach("v1", StateFailed); !m.NodeFault || !strings.Contains(m.Error, "peer.containerd.socket") {
		t.Errorf("the node reports %+v", m)
	}
	n.checkTree("v1", peertest.ModelFiles(1))
	if trees := n.availableTrees(); len(trees) > 0 {
		t.Errorf("the node keeps files in memory that no Pod reads: %+v", trees)
	}

	v1.ImageVolume = false
	r.DesireModels(v1)
	n.reach("v1", StateReady)
	if trees := n.availableTrees(); len(trees) != 1 {
		t.Errorf("with a claim, the node keeps %+v", trees)
	}
}

// TestUnverifiedLayerIsNotLinked: a layer whose pieces are right may still have another sha256 than its digest.
func TestUnverifiedLayerIsNotLinked(t *testing.T) {
	r := newRegion(t)
	layer := r.Push("v1", peertest.ModelFiles(1)).Layers[0]
	content := r.Read("v1", ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: layer.Digest, Size: layer.Size})
	hashes, root := hashPieces(content)
	s := peertest.OpenStore(t, t.TempDir(), 0)
	defer s.Close()
	liar := layer
	liar.Digest = digest.FromString("the layer of another image")
	for _, l := range []model.Layer{layer, liar} {
		blob, err := s.CreateBlob(t.Context(), store.Spec{Digest: l.Digest, Size: l.Size, Root: root, Hashes: hashes, Layer: &l})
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
		_ = blob.VerifyDigest(t.Context()) // checkVerified has the result
		if err := checkVerified(t.Context(), s, blob.Key()); errors.Is(err, errUnverified) != (l.Digest == liar.Digest) {
			t.Errorf("%s: %v", l.Digest, err)
		}
		if err := blob.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestUnusedModelCounts: a node that has a model is one of its holders, also after its last Pod.
func TestUnusedModelCounts(t *testing.T) {
	r := newRegion(t)
	v1 := r.pushModel("v1", 1)
	r.DesireModels(v1)
	n := r.newNode()
	n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
	if err := n.ReleaseVolume("/pods/1"); err != nil {
		t.Fatal(err)
	}
	peertest.Until(t, func() string {
		if status := n.Status(); len(status.Models) > 0 || strings.Join(status.Unused, " ") != wire.ImageID(v1.Reference) {
			return fmt.Sprintf("the node reports %+v", status)
		}
		return ""
	})
}

package peer

import (
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// verifiedLayers waits until no check is pending, and returns how many layers have a verified sha256.
func (n *node) verifiedLayers() (verified int) {
	n.t.Helper()
	wait.For(n.t, "the end of all checks", func() bool { return n.transfers.Unchecked() == 0 })
	for _, blob := range n.store.Blobs() {
		if blob.Verified {
			verified++
		}
	}
	return verified
}

// TestLayersAreHashedOnce: neither a download, nor a restart, nor a version with the same layers needs their sha256.
func TestLayersAreHashedOnce(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	shared := largestLayer(r.Push("v1", files))
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	n.restart(0)
	n.reach("v1", StateReady)
	sent := r.Registry.Sent(shared.Digest)

	files["new/notes.txt"] = []byte("new")
	if largestLayer(r.Push("v2", files)).Digest != shared.Digest {
		t.Fatal("the versions do not share the layer")
	}
	r.Desire("v1", "v2")
	n.reach("v2", StateReady)
	n.checkTree("v2", files)
	if again := r.Registry.Sent(shared.Digest) - sent; again > 0 {
		t.Errorf("%d bytes of the shared layer were fetched again", again)
	}
	if verified := n.verifiedLayers(); verified > 0 {
		t.Errorf("the sha256 of %d layers was computed", verified)
	}
}

// TestWhoNeedsDigests: the sha256 of all layers is computed for image volumes, or if the operator wants it.
func TestWhoNeedsDigests(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ alwaysHash, imageVolume bool }{
		"always":          {alwaysHash: true},
		"an image volume": {imageVolume: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			img := r.Push("v1", peertest.ModelFiles(1))
			n := r.newNode()
			n.alwaysHash = c.alwaysHash
			n.restart(0)
			v1 := r.Desired("v1")
			v1.ImageVolume = c.imageVolume
			r.DesireModels(v1)
			n.reach("v1", StateReady)
			if verified := n.verifiedLayers(); verified != len(img.Layers) {
				t.Errorf("%d of %d layers are verified", verified, len(img.Layers))
			}
		})
	}
}

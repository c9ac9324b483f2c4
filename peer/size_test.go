package peer

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestWrongLayerSize: a manifest that gives a layer a wrong size does not affect other images with this layer.
func TestWrongLayerSize(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.RawFiles()
	m := r.PushRaw("good", files)
	for i := range m.Layers {
		m.Layers[i].Size++
	}
	r.PushManifest("bad", m)
	r.Desire("bad")
	n := r.newNode()
	if got := n.reach("bad", StateFailed); !strings.Contains(got.Error, "push the image again") {
		t.Errorf("the wrong image fails with %q", got.Error)
	}
	r.Desire("bad", "good")
	n.reach("good", StateReady)
	n.checkTree("good", files)
}

// TestWrongSizeMakesNoRoom: the node removes no model for an image that only claims to be large.
func TestWrongSizeMakesNoRoom(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	size := r.Push("preloaded", peertest.ModelFiles(1)).Size()
	m := r.PushRaw("small", map[string][]byte{"config.json": []byte("{}")})
	m.Layers[0].Size = size
	r.PushManifest("bad", m)
	r.Desire("preloaded")
	n := r.newNode(usedOnlyByMounts)
	n.restart(size + size/2)
	n.reach("preloaded", StateReady)
	v := csi.Volume{Target: "/pods/1", Image: r.Reference("bad")}
	if _, err := n.RequestVolume(wait.Context(t), v); err != nil {
		t.Fatal(err)
	}
	if _, err := n.AwaitVolume(wait.Context(t), v.Target); err == nil || !strings.Contains(err.Error(), "push the image again") {
		t.Errorf("the wrong image: %v", err)
	}
	if m := n.model("preloaded"); m.State != StateReady || m.Error != "" {
		t.Errorf("the preloaded model was removed: %+v", m)
	}
}

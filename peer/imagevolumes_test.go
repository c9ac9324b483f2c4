package peer

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestImageVolumeWithoutContainerd: a model is not ready for image volumes until containerd has it, and the report says why.
// TestImageVolume in test/e2e has a real containerd.
func TestImageVolumeWithoutContainerd(t *testing.T) {
	t.Parallel()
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

// TestUnusedModelCounts: a node that has a model is one of its holders, also after its last Pod.
func TestUnusedModelCounts(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	v1 := r.pushModel("v1", 1)
	r.DesireModels(v1)
	n := r.newNode()
	n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
	if err := n.ReleaseVolume("/pods/1"); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		if status := n.Status(); len(status.Models) > 0 || strings.Join(status.Unused, " ") != wire.ImageID(v1.Reference) {
			return fmt.Errorf("the node reports %+v", status)
		}
		return nil
	})
}

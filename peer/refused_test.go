package peer

import (
	"errors"
	"os"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestRefusedAfterRestart: a node keeps a model that its registry refuses now, also over a restart. It does not use
// such a model again after the model has left the desired set.
func TestRefusedAfterRestart(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.SmallFiles(1))
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	n.stop()
	r.SetFault(peertest.RegistryRefuses)
	n.start()
	n.reach("v1", StateReady)
	n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
	if err := n.ReleaseVolume("/pods/1"); err != nil {
		t.Fatal(err)
	}

	// The model gets another name.
	renamed := r.Desired("v1")
	renamed.Name = "renamed"
	r.DesireModels(renamed)
	n.reach("renamed", StateReady)

	// The model is removed from the desired set, and added again. Its files are still on the disk.
	r.Desire()
	wait.Until(t, func() error {
		if len(n.allTasks()) > 0 {
			return errors.New("the node still has a task for the model")
		}
		return nil
	})
	r.Desire("v1")
	n.reach("v1", StateFailed)
	n.stop()
	n.start()
	n.reach("v1", StateFailed)
}

// TestTagOfInlineVolume: the image that a tag names for an inline volume does not change the cluster's model with the
// same tag.
func TestTagOfInlineVolume(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.SmallFiles(1))
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	r.Push("v1", peertest.SmallFiles(2))
	n.mount(csi.Volume{Target: "/pods/1", Image: r.Reference("v1")})
	n.stop()
	r.SetFault(peertest.RegistryDown)
	n.start()
	n.reach("v1", StateReady)
	n.checkTree("v1", peertest.SmallFiles(1))
}

// TestPinsOfInlineVolume: the image of an inline volume is not pinned after its Pod has ended, even if the node was
// restarted before.
func TestPinsOfInlineVolume(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.SmallFiles(1))
	n := r.newNode()
	dir := n.mount(csi.Volume{Target: "/pods/1", Image: r.Reference("v1")})
	n.stop()
	n.start()
	if err := n.RestoreVolumes(map[string]string{"/pods/1": dir}); err != nil {
		t.Fatal(err)
	}
	if err := n.ReleaseVolume("/pods/1"); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		if pins := n.store.Pins(); len(pins) > 0 {
			return errors.New("the image is still pinned")
		}
		return nil
	})
	if _, err := os.Stat(dir); err != nil {
		t.Error(err)
	}
}

// TestFailedModelIsNotMounted: a Pod does not get the files of a model that has failed after they were available.
func TestFailedModelIsNotMounted(t *testing.T) {
	t.Parallel()
	task := newTask(&Peer{log: discard()}, demand{})
	task.tree, task.state = "/models/m", StateFailed
	if dir := task.availableAt(); dir != "" {
		t.Errorf("a model that has failed can be mounted from %s", dir)
	}
}

// TestTaskIgnoresDamagedImage: a task does not begin with a saved image that package state refuses.
func TestTaskIgnoresDamagedImage(t *testing.T) {
	t.Parallel()
	p, d := &Peer{log: discard(), saved: state.Folder{Dir: t.TempDir()}}, loanDemand("r/m:1")
	if err := p.saved.SaveImage(d.Reference, &image.Image{}); err != nil {
		t.Fatal(err)
	}
	if img := newTask(p, d).currentImage(); img != nil {
		t.Errorf("the task reads it as %+v", img)
	}
}

package peer

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// awaitPins waits until exactly these images are pinned for the desired set.
func (n *node) awaitPins(want ...digest.Digest) {
	n.t.Helper()
	slices.Sort(want)
	wait.Until(n.t, func() error {
		var got []digest.Digest
		for _, m := range n.store.Models() {
			if slices.Contains(m.Owners, room.PinOwner) {
				got = append(got, m.Digest)
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			return fmt.Errorf("%s pins %v, want %v", n.name, got, want)
		}
		return nil
	})
}

func TestPinsFollowTheDesiredSet(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	v1, v2 := r.Push("v1", peertest.SmallFiles(1)).Manifest.Digest, r.Push("v2", peertest.SmallFiles(2)).Manifest.Digest
	if same := r.Push("same", peertest.SmallFiles(2)).Manifest.Digest; same != v2 {
		t.Fatal("the same files make two images: the test shows nothing")
	}
	r.Desire("v1", "v2", "same")
	n := r.newNode()
	for _, name := range []string{"v1", "v2", "same"} {
		n.reach(name, StateReady)
	}
	n.awaitPins(v1, v2)
	r.Desire("v2", "same")
	n.awaitPins(v2)
	if got := n.model("v1"); got.State != "" {
		t.Errorf("the node still reports %+v", got)
	}

	// One of two names of an image leaves the desired set. The node has handled that when v1 is removed after it.
	r.Desire("v1", "v2")
	n.reach("v1", StateReady)
	n.awaitPins(v1, v2)
	r.Desire("v2")
	n.awaitPins(v2)
	r.Desire()
	n.awaitPins()
}

// TestNotDesiredAfterRestart: a model that left the desired set while the node was down is not pinned any more.
func TestNotDesiredAfterRestart(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	v1 := r.Push("v1", peertest.SmallFiles(1)).Manifest.Digest
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	n.awaitPins(v1)
	n.stop()
	r.Desire()
	r.SetFault(peertest.RegistryDown) // so that the model's task ends before it has resolved the image
	n.start()
	n.awaitPins()
}

// TestTagMovedDuringRestart: a node that was down while a tag was moved fetches the new image, and unpins the old one.
func TestTagMovedDuringRestart(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	before := r.Push("v1", peertest.SmallFiles(1)).Manifest.Digest
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	n.awaitPins(before)
	n.stop()
	after := r.Push("v1", peertest.SmallFiles(2)).Manifest.Digest
	n.start()
	n.reach("v1", StateReady)
	n.awaitPins(after)
	n.checkTree("v1", peertest.SmallFiles(2))
}

// TestFollowTag: a running node fetches the new image after a tag was moved.
func TestFollowTag(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.SmallFiles(1))
	r.Desire("v1")
	n := r.newNode(func(c *Config) { c.ResolveEvery = time.Millisecond })
	n.reach("v1", StateReady)
	after := r.Push("v1", peertest.SmallFiles(2))
	wait.Until(t, func() error {
		if m := n.model("v1"); m.State != StateReady || m.Digest != after.Digest().String() {
			return fmt.Errorf("the node has %+v, want %s", m, after.Digest())
		}
		return nil
	})
	n.awaitPins(after.Manifest.Digest)
	n.checkTree("v1", peertest.SmallFiles(2))
}

// TestUnwantedBeforeCancel: a task is marked as unwanted before it is cancelled. Otherwise it would not unpin its
// image.
func TestUnwantedBeforeCancel(t *testing.T) {
	t.Parallel()
	p, tasks := newTasks(wire.DesiredModel{Name: "m", Reference: "r/m:1"})
	var marked bool
	tasks[0].cancel = context.CancelFunc(func() { marked = tasks[0].unwanted.Load() })
	p.setDesired(wait.Context(t), nil, nil)
	if !marked || len(p.tasks) != 0 {
		t.Errorf("marked: %t; %d tasks are left", marked, len(p.tasks))
	}
}

package peer

import (
	"context"
	"testing"

	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/containerd/imagevolume"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestDisplacedTwice: Pods of another model come and go. The preloaded model comes back once, and then only after a change.
func TestDisplacedTwice(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*node, wire.DesiredModel){
		"more room":   func(n *node, _ wire.DesiredModel) { n.restart(2 * n.quota) },
		"a Pod waits": func(n *node, _ wire.DesiredModel) { n.mount(csi.Volume{Target: "/pods/2", Model: "v1"}) },
		"a Pod waits to be scheduled": func(n *node, m wire.DesiredModel) {
			m.Requested = []string{n.name}
			n.region.DesireModels(m)
		},
		"another version": func(n *node, m wire.DesiredModel) {
			n.region.Push("v2", peertest.SmallFiles(3))
			m.Reference = n.region.Reference("v2")
			n.region.DesireModels(m)
		},
		"the room lasts": func(n *node, _ wire.DesiredModel) { n.ahead.Add(int64(room.MinRefetchWait)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			image := r.Push("v1", peertest.SmallFiles(1))
			r.Push("other", peertest.SmallFiles(2))
			r.Desire("v1")
			n := r.newNode(usedOnlyByMounts)
			n.reach("v1", StateReady)
			n.restart(image.Size() * 3 / 2)
			for range 2 {
				n.reach("v1", StateReady)
				n.mount(csi.Volume{Target: "/pods/1", Image: r.Reference("other")})
				if err := n.ReleaseVolume("/pods/1"); err != nil {
					t.Fatal(err)
				}
			}
			sent := r.Registry.Sent(image.Layers[0].Digest)
			n.awaitNodeFault("v1", "more than once", "if the room lasts until")
			n.restart(n.quota)
			n.awaitNodeFault("v1", "more than once", "if the room lasts until")
			if more := r.Registry.Sent(image.Layers[0].Digest) - sent; more > 0 {
				t.Errorf("%d more bytes were downloaded", more)
			}
			change(n, r.Desired("v1"))
			n.reach("v1", StateReady)
		})
	}
}

// TestChosenAgain: the tracker replaces a node that has no room for a second copy, and chooses it again after the unused
// model has left the disk.
func TestChosenAgain(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	pushed := r.Push("v1", peertest.SmallFiles(1))
	v1 := r.Desired("v1")
	v1.ImageVolume = true
	n := r.newNode(usedOnlyByMounts)
	n.restart(pushed.Size() * 3 / 2)
	before := newTask(n.Peer, demand{DesiredModel: v1})
	before.claim = room.NewClaim(modelImage(pushed), before.loseModel, discard())
	before.imageVolume.Set(imagevolume.State{Wanted: true, Err: nodereport.NoCopyError{Missing: pushed.Size()}})
	before.unwanted.Store(true)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	before.run(ended)

	r.DesireModels(v1)
	n.awaitNodeFault("v1", "still no room")
	v1.ImageVolume = false
	r.DesireModels(v1)
	n.reach("v1", StateReady)
}

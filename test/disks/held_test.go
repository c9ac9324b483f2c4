package disks

import (
	"os"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
)

// stall lets a disk hold its writes. On XFS, it holds all, so that even a small fsync would hang. On ext4, it
// holds only the files of models: no program can create a file there while a commit of the journal is held.
func (r *region) stall(h host) {
	r.t.Helper()
	must(r.t, h.disk.Sync())
	held := disktest.All
	if r.kind == disktest.Ext4 {
		held = weights
	}
	must(r.t, h.disk.Hold(held))
}

func TestPodDoesNotWaitForItsDisk(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		r.stall(r.node)
		r.mount(r.node, r.next)
		r.mount(r.node, r.next)
		if n := r.metric(r.node, unsyncedBytes); n < shardSize {
			t.Errorf("%d bytes count as unsynced, want at least %d", n, shardSize)
		}

		// What the node calls synced survives.
		must(t, r.node.disk.Work())
		r.awaitSynced(r.node)
		r.cutPower(r.node)
		r.start(r.node)
		r.mount(r.node, r.next)
		if n := r.metric(r.node, receivedBytes); n > 0 {
			t.Errorf("%d synced bytes were fetched again", n)
		}
	})
}

func TestPodDoesNotWaitForMirrorsDisk(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		r.stall(r.mirror)
		r.mount(r.node, r.next)
	})
}

func TestPodDoesNotWaitForNeighboursDisk(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		r.stall(r.node)
		r.mount(r.node, r.next)
		r.leaveLayersToNodes()
		r.mount(r.addNode(), r.next)
	})
}

// leaveLayersToNodes empties the mirror, and stops the registry from sending the layers again.
func (r *region) leaveLayersToNodes() {
	r.t.Helper()
	r.withheld.Store(r.next.Image)
	r.mirror.Kill()
	must(r.t, os.RemoveAll(r.mirror.Dir))
	r.start(r.mirror)
}

package peer

import (
	"sync"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/internal/containerd/engineimages"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestStoredImageMakesRoom: the layers of a container image stay, until a model needs their room.
func TestStoredImageMakesRoom(t *testing.T) {
	r, ctx := newRegion(t), wait.Context(t)
	r.PushRaw("engine", peertest.RawFiles())
	model := modelImage(r.Push("model", peertest.ModelFiles(1)))
	n := r.newNode()
	n.restart(6 << 20)
	source := engineimages.Mirrors{Registries: &n.cfg.Registries, Transfers: n.transfers, Pulled: n.images}
	found := source.Find(ctx, r.Reference("engine"))
	held, err := source.Fill(ctx, found, nil)
	if found.Err != nil || err != nil || !held.Complete() {
		t.Fatal(found.Err, err)
	}
	giveUp := sync.OnceFunc(held.Close)
	defer giveUp()
	if _, err := n.store.RemoveOrphans(ctx, time.Now().Add(time.Hour), nil); err != nil || !n.store.HasBlobs(found.Layers) {
		t.Fatal("the layers are gone:", err)
	}
	manager := room.NewManager(room.Config{
		Store: n.store, Pulled: n.images, Pinning: &n.pinning, Demands: n.roomDemands, Now: time.Now, Log: discard(),
		GiveUpImages: func(int64) { giveUp() },
	})
	release, err := manager.Reserve(ctx, room.NewClaim(nil, func() {}, discard()), model)
	if err != nil || n.store.HasBlobs(found.Layers) {
		t.Fatal("the model has not got the room:", err)
	}
	release()
}

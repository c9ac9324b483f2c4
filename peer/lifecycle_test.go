package peer

import (
	"bytes"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// version returns the files of a model with two layers. Its versions have one layer in common.
func version(v byte) map[string][]byte {
	return map[string][]byte{"shared/weights": peertest.ModelFiles(1)["weights/a.safetensors"], "own/weights": bytes.Repeat([]byte{v}, 1<<20)}
}

// setModels tells the tracker which models the cluster has. No node preloads them.
func (r *region) setModels(images map[string]*model.Image) {
	r.T.Helper()
	var models []wire.DesiredModel
	for name, image := range images {
		models = append(models, wire.DesiredModel{Name: name, Reference: r.Host() + "/" + peertest.Repository + "@" + image.Digest().String()})
	}
	r.DesireModels(models...)
}

// bytesHeld returns how many bytes of layers the node has.
func (n *node) bytesHeld() (sum int64) {
	for _, b := range n.store.Blobs() {
		sum += b.HeldBytes
	}
	return sum
}

// TestDeletedModel: a model that the cluster has deleted leaves the disk after its last Pod. Layers of other models
// stay.
func TestDeletedModel(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	v1, v2 := r.Push("v1", version(1)), r.Push("v2", version(2))
	r.Push("inline", peertest.ModelFiles(3))
	r.setModels(map[string]*model.Image{"v1": v1, "v2": v2})
	n := r.newNode()
	n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
	one := n.bytesHeld()
	n.mount(csi.Volume{Target: "/pods/2", Model: "v2"})
	own := v2.Size() - v1.Layers[len(v1.Layers)-1].Size
	if added := n.bytesHeld() - one; added != own {
		t.Errorf("v2 takes %d bytes beside v1, and only %d of its bytes are not in v1", added, own)
	}
	image := n.mount(csi.Volume{Target: "/pods/3", Image: r.Reference("inline")})
	all := n.bytesHeld()

	now, unused := time.Now(), n.unusedModels()
	check := func(times int) {
		t.Helper()
		for range times {
			now = now.Add(2 * room.NextQuestion)
			_ = unused.RemoveDeleted(wait.Context(t), now) // after an error, the next call asks again
		}
	}
	expectAll := func(why string) {
		t.Helper()
		check(5)
		if got := n.bytesHeld(); got != all {
			t.Errorf("%s, and %d of %d bytes are left", why, got, all)
		}
	}
	r.setModels(map[string]*model.Image{"v2": v2})
	expectAll("a Pod uses the deleted model")
	for _, target := range []string{"/pods/1", "/pods/2", "/pods/3"} {
		if err := n.ReleaseVolume(target); err != nil {
			t.Fatal(err)
		}
	}
	wait.Until(t, func() error {
		for _, m := range n.store.Models() {
			if len(m.Owners) > 0 {
				return errors.New("a model is still pinned")
			}
		}
		return nil
	})
	r.SetTrackerDown(true)
	expectAll("the tracker is down")
	r.SetTrackerDown(false)
	check(1)
	r.setModels(map[string]*model.Image{"v1": v1, "v2": v2})
	expectAll("the model was created again at once")

	r.setModels(map[string]*model.Image{"v2": v2})
	check(5)
	if got := n.bytesHeld(); got != all-own {
		t.Errorf("v1 was deleted, and %d bytes are left, want %d", got, all-own)
	}
	if _, err := os.Stat(n.store.ModelDir(v1.Manifest.Digest)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the files of v1: %v", err)
	}
	n.checkTree("v2", version(2))

	r.setModels(map[string]*model.Image{"v2": v1})
	check(5)
	if _, err := os.Stat(n.tree("v2")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the name v2 belongs to another image, and the old image is still available: %v", err)
	}
	if _, err := os.Stat(image); err != nil {
		t.Errorf("an image that a Pod has named itself: %v", err)
	}
}

// TestReturningNode: a node that returns with half of a model fetches only the other half. A node that returns with an
// empty disk gets everything from its peers.
func TestReturningNode(t *testing.T) {
	r := newRegion(t)
	image := r.Push("v1", version(1))
	last := image.Layers[0]
	for _, l := range image.Layers {
		if l.Size < last.Size {
			last = l
		}
	}
	gate := make(chan struct{})
	defer close(gate)
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if req.Method == http.MethodGet && peertest.BlobOf(req) == last.Digest.String() {
			return registryserver.Fault{Wait: gate}
		}
		return registryserver.Fault{}
	})
	r.Desire("v1")
	n := r.newNode()
	wait.Until(t, func() error {
		if m := n.model("v1"); m.Bytes < image.Size()-last.Size {
			return errors.New("the first layer is not complete")
		}
		return nil
	})
	n.stop()
	r.SetFault(nil)
	n.start()
	n.reach("v1", StateReady)
	r.checkSent(image)

	r.newNode().reach("v1", StateReady)
	n.stop()
	peertest.Unlock(t, n.dir)
	if err := os.RemoveAll(filepath.Join(n.dir, "store")); err != nil {
		t.Fatal(err)
	}
	n.start()
	n.reach("v1", StateReady)
	n.checkTree("v1", version(1))
	r.checkSent(image)
}

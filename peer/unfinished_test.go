package peer

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// unfinished pushes a file table, and returns it as a model for all nodes.
func (r *region) unfinished(name string, layers ...model.Layer) wire.DesiredModel {
	r.T.Helper()
	raw, err := json.Marshal(layers)
	if err != nil {
		r.T.Fatal(err)
	}
	desc := content.NewDescriptorFromBytes(model.MediaTypeFileTable, raw)
	if err := r.Open("any").Push(wait.Context(r.T), desc, bytes.NewReader(raw)); err != nil {
		r.T.Fatal(err)
	}
	return wire.DesiredModel{Name: name, Reference: r.Host() + "/" + peertest.Repository + "@" + desc.Digest.String(), AllNodes: true}
}

func (r *region) desireUnfinished(models ...wire.DesiredModel) {
	r.T.Helper()
	if err := r.Control.SetDesired(wait.Context(r.T), wire.Desired{Models: []wire.DesiredModel{}, Unfinished: models}); err != nil {
		r.T.Fatal(err)
	}
}

func (n *node) hasLayer(l model.Layer) bool {
	return n.store.HasBlobs([]store.Spec{{Digest: l.Digest, Size: l.Size, Root: l.Root, Layer: &l}})
}

func (n *node) awaitLayers(layers ...model.Layer) {
	n.t.Helper()
	for _, l := range layers {
		peertest.Until(n.t, func() string {
			if !n.hasLayer(l) {
				return fmt.Sprintf("%s lacks %s", n.name, l.Digest)
			}
			return ""
		})
	}
}

// TestUnfinishedModel: a node fetches the layers of each table, and shows nothing. The finished model fetches none again.
func TestUnfinishedModel(t *testing.T) {
	r := newRegion(t)
	img := r.Push("v1", peertest.ModelFiles(1))
	n := r.newNode()
	for count := 1; count <= len(img.Layers); count++ {
		r.desireUnfinished(r.unfinished("v1", img.Layers[:count]...))
		n.awaitLayers(img.Layers[:count]...)
	}
	if models, pins := n.store.Models(), n.store.Pins(); len(models)+len(pins)+len(n.Status().Models) > 0 {
		t.Errorf("the node has the models %v and %v, and the pins %v", models, n.Status().Models, pins)
	}
	r.Desire("v1")
	n.reach("v1", StateReady)
	n.checkTree("v1", peertest.ModelFiles(1))
	r.checkSent(img)
	peertest.Until(t, func() string {
		if got := n.Status().Models[0].RegistryBytes; got != img.Size() {
			return fmt.Sprintf("the node reports %d received bytes, want %d", got, img.Size())
		}
		return ""
	})
}

// TestUnfinishedLayersThatAreNotFetched: signatures come first, and a table is not believed.
func TestUnfinishedLayersThatAreNotFetched(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	unsigned, warned := r.Push("a", peertest.ModelFiles(1)).Layers[0], r.Push("b", peertest.ModelFiles(2)).Layers[0]
	elsewhere := r.PushTo(r.OpenAt(r.Host()+"/private/m:v1"), "v1", peertest.ModelFiles(3)).Layers[0]
	wrongSize := unsigned
	wrongSize.Digest, _ = r.PushBlob(100, 1)
	enforced, last := r.unfinished("team.m", unsigned), r.unfinished("z", warned)
	enforced.SignedFor, last.SignedFor = "team", "other"
	n := r.newNode(trusting(t, "enforce", signaturetest.NewKey(t)))
	r.desireUnfinished(enforced, r.unfinished("foreign", elsewhere), r.unfinished("wrong", wrongSize), last)
	n.awaitLayers(warned)
	n.unfinished.GiveUp()
	if blobs := n.store.Blobs(); len(blobs) != 1 {
		t.Errorf("the node has %+v", blobs)
	}
}

// TestUnfinishedLayersMakeRoom: a Pod takes their space. Without one, they go like all layers that no model needs.
func TestUnfinishedLayersMakeRoom(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	img := r.Push("v1", peertest.ModelFiles(1))
	r.Push("other", peertest.ModelFiles(2))
	n := r.newNode(usedOnlyByMounts)
	n.restart(img.Size() * 3 / 2)
	r.desireUnfinished(r.unfinished("v1", img.Layers...))
	n.awaitLayers(img.Layers...)
	awaitFiles(t, n.mount(csi.Volume{Target: "/pods/1", Image: r.Reference("other")}), peertest.ModelFiles(2))

	second := r.newNode()
	second.awaitLayers(img.Layers...)
	second.unfinished.GiveUp()
	peertest.Until(t, func() string { // a layer is busy until its sha256 is checked
		if _, err := second.store.RemoveOrphans(wait.Context(t), time.Now(), nil); err != nil || len(second.store.Blobs()) > 0 {
			return fmt.Sprint("the node keeps layers: ", err)
		}
		return ""
	})
}

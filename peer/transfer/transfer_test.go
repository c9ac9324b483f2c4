package transfer

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestCheckWrongDigest: a layer whose sha256 is not its digest is ready only if a pieces root binds its bytes to the
// manifest. It is never checked.
func TestCheckWrongDigest(t *testing.T) {
	wrong := digest.FromString("other bytes")
	layer := storetest.NewLayer(t, 1, map[string]int64{"weights": 1 << 20})
	rooted := layer.Layer
	rooted.Digest = wrong
	n := newNode(peertest.NewRegion(t))
	for name, c := range map[string]struct {
		spec  store.Spec
		ready bool
	}{
		"with a pieces root": {store.Spec{Digest: wrong, Size: layer.Size, Root: layer.Root, Hashes: layer.HashLayer, Layer: &rooted}, true},
		"raw blob":           {RawBlob(wrong, layer.Size), false},
	} {
		t.Run(name, func(t *testing.T) {
			blob, err := n.store.CreateBlob(wait.Context(t), c.spec)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := blob.WriteAt(layer.Bytes, 0); err != nil {
				t.Fatal(err)
			}
			for i := range blob.NumPieces() {
				if err := blob.MarkPiece(i); err != nil {
					t.Fatal(err)
				}
			}
			tr := newTransfer(n.Manager, c.spec, blob, nil)
			err = tr.check(wait.Context(t), true)
			if _, ok := errors.AsType[*store.CorruptError](err); !ok {
				t.Errorf("got %v, want a CorruptError", err)
			}
			if tr.isReady() != c.ready || tr.isChecked() {
				t.Errorf("ready: %t, want %t; checked: %t, want false", tr.isReady(), c.ready, tr.isChecked())
			}
			if err := blob.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestDamageIsSeen: users learn about damage even if it was repaired before they looked.
func TestDamageIsSeen(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	layer := n.mustOpen(t, requestFor(r, "v1", r.Push("v1", peertest.ModelFiles(1))))
	defer layer.Close()
	mustWait(t, layer)
	changed := n.Changed()
	layer.transfer.markDamaged()
	if layer.Damages() != 1 || layer.transfer.isReady() || !isClosed(changed) {
		t.Errorf("after damage: %d damages, ready: %t", layer.Damages(), layer.transfer.isReady())
	}
	layer.transfer.markReady()
	if layer.Damages() != 1 || !layer.transfer.isReady() {
		t.Errorf("after the repair: %d damages, ready: %t", layer.Damages(), layer.transfer.isReady())
	}
}

// TestVerifyOnFullDisk: a full disk cannot store that a layer was verified. That is no damage, and the layer stays.
func TestVerifyOnFullDisk(t *testing.T) {
	r := peertest.NewRegion(t)
	raw := r.PushRaw("raw", map[string][]byte{"model.gguf": peertest.ModelFiles(1)["weights/a.safetensors"]}).Layers[0]
	n := newNode(r)
	layer := n.mustOpen(t, Request{Spec: RawBlob(raw.Digest, raw.Size), Reference: r.Reference("raw")})
	defer layer.Close()
	mustWait(t, layer)
	wait.Receive(t, "the layer is checked", layer.transfer.checked)
	dirs, err := filepath.Glob(filepath.Join(n.dir, "store", "blobs", raw.Digest.Encoded()+"-*"))
	if err != nil || len(dirs) != 1 {
		t.Fatalf("folders of the layer: %q, %v", dirs, err)
	}
	state := filepath.Join(dirs[0], "state")
	if err := errors.Join(layer.Blob().Sync(), os.Remove(state), os.Mkdir(state, 0o700)); err != nil { // a folder, so that the file cannot be written
		t.Fatal(err)
	}
	for range 2 { // the second time shows that the transfer has survived the first one
		if right, err := layer.transfer.verify(wait.Context(t), false); !right || err != nil {
			t.Errorf("the layer is right: %t, %v", right, err)
		}
	}
	if err := layer.Err(); err != nil || layer.Damages() > 0 {
		t.Errorf("%d damages, %v", layer.Damages(), err)
	}
}

package pullthrough

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/transfer"
)

// fetchLayer pushes a model, and fetches its layer without the sha256. The caller closes the transfer.
func (n *node) fetchLayer(r *peertest.Region) (model.Layer, *transfer.Layer) {
	t := r.T
	t.Helper()
	l := r.Push("v1", map[string][]byte{"weights": make([]byte, 3<<20)}).Layers[0]
	layer, err := n.cfg.Transfers.Open(wait.Context(t), transfer.Request{
		Spec: store.Spec{Digest: l.Digest, Size: l.Size, Root: l.Root, Layer: &l}, Reference: r.Reference("v1"),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := layer.Wait(wait.Context(t)); err != nil || layer.Blob().Verified() {
		t.Fatalf("verified: %t, %v", layer.Blob().Verified(), err)
	}
	return l, layer
}

// TestLayerOfModel: containerd gets a layer whose sha256 is unknown without another download, also during other downloads.
func TestLayerOfModel(t *testing.T) {
	for name, isUsed := range map[string]bool{"in use": true, "unused": false} {
		t.Run(name, func(t *testing.T) {
			r := peertest.NewRegion(t)
			n := newNode(r)
			l, layer := n.fetchLayer(r)
			layer.Blob().PostponeDigest(func() bool { return true })
			if isUsed {
				defer layer.Close()
			} else {
				layer.Close()
			}
			sent := r.Registry.Sent(l.Digest)
			var readers sync.WaitGroup
			for range 4 {
				readers.Go(func() {
					got, from, err := r.ReadBlob(wait.Context(t), n, l.Digest, 0, l.Size)
					if err != nil || from != FromDisk || digest.FromBytes(got) != l.Digest {
						t.Errorf("%d bytes from %s, %v", len(got), from, err)
					}
				})
			}
			readers.Wait()
			if again := r.Registry.Sent(l.Digest) - sent; again > 0 {
				t.Errorf("%d bytes were fetched again", again)
			}
		})
	}
}

// TestLongHashing: a reader first gets nothing. After digestPatience, it gets all but the last byte. The sha256 continues
// when the reader has left.
func TestLongHashing(t *testing.T) {
	r := peertest.NewRegion(t)
	var mayHash atomic.Bool
	n := newNode(r)
	l, layer := n.fetchLayer(r)
	defer layer.Close()
	hold := func() bool { return !mayHash.Load() }
	layer.Blob().PostponeDigest(hold)
	blob := &arrivingBlob{server: n.Server, blob: &pulledBlob{layer: layer}, heldUntil: time.Now().Add(time.Hour)}
	left, leave := context.WithCancel(t.Context())
	leave()
	if err := blob.Wait(left, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("the first byte does not wait: %v", err)
	}
	if pending := n.cfg.Transfers.Unchecked(); pending != 1 {
		t.Errorf("%d checks are pending", pending)
	}

	blob.heldUntil = time.Now()
	var got bytes.Buffer
	if err := blob.CopyRange(left, &got, 0, l.Size); !errors.Is(err, context.Canceled) || int64(got.Len()) != l.Size-1 {
		t.Errorf("%d of %d bytes, %v", got.Len(), l.Size, err)
	}

	mayHash.Store(true)
	wait.For(t, "the sha256", layer.Blob().Verified)
	wait.For(t, "the end of the check", func() bool { return n.cfg.Transfers.Unchecked() == 0 })
}

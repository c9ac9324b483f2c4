package pullthrough

import (
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/transfer"
)

// TestAdvanced: a part of a piece counts as progress, and so do bytes that only the mirror has received.
func TestAdvanced(t *testing.T) {
	r := peertest.NewRegion(t)
	var atMirror atomic.Int64
	n := newNode(r, throughMirror(r, func(resp *http.Response) error {
		if resp.Request.Header.Get(pullapi.AwaitedHeader) != "" {
			resp.Header.Set(pullapi.ReceivedHeader, strconv.FormatInt(atMirror.Load(), 10))
		}
		return nil
	}))
	d, _ := r.PushBlob(2<<20, 21)
	begin, never := make(chan struct{}), make(chan struct{})
	const partOfPiece = 300 << 10
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if req.Method != http.MethodGet {
			return registryserver.Fault{}
		}
		<-begin
		return registryserver.Fault{At: partOfPiece, Wait: never}
	})
	blob, _, err := n.OpenBlob(wait.Context(t), r.Host(), peertest.Repository, d, "")
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	advanced := func() bool { return blob.(pullapi.ArrivingBlob).Advanced(wait.Context(t), 0) }
	for _, step := range []struct {
		received int64
		want     bool
	}{{0, false}, {1000, true}, {1000, false}, {0, false}, {1000, false}, {1001, true}} {
		if atMirror.Store(step.received); advanced() != step.want {
			t.Errorf("the mirror has %d bytes: want %t", step.received, step.want)
		}
	}
	close(begin)
	wait.For(t, "the first bytes count", advanced)
}

// TestHashingIsProgress: containerd gets the last byte of a model's layer only after its sha256, which waits for other
// downloads. Both count as progress.
func TestHashingIsProgress(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	l := r.Push("v1", map[string][]byte{"weights": make([]byte, 3<<20)}).Layers[0]
	other, _ := r.PushBlob(1<<20, 22)
	begin := make(chan struct{})
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if req.Method == http.MethodGet && strings.HasSuffix(req.URL.Path, l.Digest.String()) {
			return registryserver.Fault{Wait: begin}
		}
		return registryserver.Fault{}
	})
	layer, err := n.cfg.Transfers.Open(wait.Context(t), transfer.Request{
		Spec: store.Spec{Digest: l.Digest, Size: l.Size, Root: l.Root, Layer: &l}, Reference: r.Reference("v1"),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer layer.Close()
	var mayHashOnce atomic.Bool
	layer.Blob().PostponeDigest(func() bool { return !mayHashOnce.Swap(false) })
	blob, _, err := n.OpenBlob(wait.Context(t), r.Host(), peertest.Repository, l.Digest, "")
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	advanced := func() bool { return blob.(pullapi.ArrivingBlob).Advanced(wait.Context(t), l.Size-1) }
	awaitRest := func() { wait.For(t, "the progress ends", func() bool { return !advanced() }) }
	close(begin)
	wait.For(t, "all pieces", layer.Blob().Complete)
	awaitRest()

	mayHashOnce.Store(true)
	wait.For(t, "a hashed piece counts", advanced)
	awaitRest()
	if _, _, err := r.ReadBlob(wait.Context(t), n, other, 0, 1<<20); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "another download counts", advanced)
	if layer.Blob().Verified() {
		t.Error("the sha256 has not waited")
	}
}

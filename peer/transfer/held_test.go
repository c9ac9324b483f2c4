package transfer

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// A held layer ends its requests without an error. It goes on for a user who does not hold it.
func TestHeldLayerPauses(t *testing.T) {
	for _, kind := range []string{"model", "raw"} {
		t.Run(kind, func(t *testing.T) {
			r := peertest.NewRegion(t)
			request := requestFor(r, "v1", r.Push("v1", peertest.ModelFiles(1)))
			if kind == "raw" {
				const size = 1 << 20
				d, _ := r.PushBlob(size, 1)
				request.Spec = store.Spec{Digest: d, Size: size}
			}
			asked := make(chan context.Context, 1)
			r.SetFault(func(req *http.Request) registryserver.Fault {
				if req.Method != http.MethodGet || peertest.BlobOf(req) != request.Digest.String() {
					return registryserver.Fault{}
				}
				select {
				case asked <- req.Context():
				default:
				}
				return registryserver.Fault{Wait: make(chan struct{})}
			})
			var held atomic.Bool
			request.Held = held.Load
			n := newNode(r)
			layer := n.mustOpen(t, request)
			defer layer.Close()
			running := wait.Receive(t, "a request", asked)
			held.Store(true)
			wait.Receive(t, "the request is canceled", running.Done())
			wait.For(t, "the node leaves all swarms", func() bool { return len(n.SwarmKeys()) == 0 })
			if layer.Err() != nil || layer.Trouble() != nil {
				t.Errorf("the paused layer has %v and %v", layer.Err(), layer.Trouble())
			}
			r.SetFault(nil)
			request.Held = nil
			other := n.mustOpen(t, request)
			defer other.Close()
			mustWait(t, other)
			mustWait(t, layer)
		})
	}
}

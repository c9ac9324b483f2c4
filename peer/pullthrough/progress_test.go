package pullthrough

import (
	"net/http"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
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

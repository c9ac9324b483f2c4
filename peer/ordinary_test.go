package peer

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestOrdinaryWithoutMirror: without a mirror, a node fetches an ordinary image from its registry, once.
func TestOrdinaryWithoutMirror(t *testing.T) {
	r := newRegion(t)
	files := peertest.RawFiles()
	image := r.PushRaw("raw", files)
	r.Desire("raw")
	n := r.newNode()
	m := n.reach("raw", StateReady)
	n.checkTree("raw", files)
	var total int64
	for _, l := range image.Layers {
		total += l.Size
		if sent := r.Registry.Sent(l.Digest); sent != l.Size {
			t.Errorf("the registry has sent %d bytes of layer %s, which has %d", sent, l.Digest, l.Size)
		}
	}
	if m.Bytes != total || m.Total != total || m.RegistryBytes != total || m.PeerBytes != 0 {
		t.Errorf("of %d bytes: %+v", total, m)
	}
	n.stop()
	r.SetFault(peertest.RegistryDown)
	n.start()
	if m := n.reach("raw", StateReady); m.RegistryBytes != 0 {
		t.Errorf("after a restart: %+v", m)
	}
}

// TestOrdinaryInterrupted: when the registry refuses a request in the middle of a layer, the node keeps what it has.
func TestOrdinaryInterrupted(t *testing.T) {
	r := newRegion(t)
	files := peertest.RawFiles()
	layer := r.PushRaw("raw", files).Layers[1]
	var requests atomic.Int32
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if peertest.BlobOf(req) == layer.Digest.String() && requests.Add(1) == 5 {
			return registryserver.Fault{Status: http.StatusForbidden}
		}
		return registryserver.Fault{}
	})
	r.Desire("raw")
	n := r.newNode()
	n.reach("raw", StateReady)
	n.checkTree("raw", files)
	if sent := r.Registry.Sent(layer.Digest); sent < layer.Size || sent > layer.Size+4<<10 { // the refusal counts, too
		t.Errorf("the registry has sent %d bytes of %d", sent, layer.Size)
	}
}

// TestWrongOrdinaryLayer: a model whose registry sends wrong bytes fails, and is fetched when the registry sends the
// right ones.
func TestWrongOrdinaryLayer(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.RawFiles()
	layer := r.PushRaw("raw", files).Layers[1]
	r.SetFault(peertest.WrongByte(layer.Digest))
	r.Desire("raw")
	n := r.newNode()
	m := n.reach("raw", StateFailed)
	if !strings.Contains(m.Error, layer.Digest.String()) || !strings.Contains(m.Error, "fetch it again from another peer or mirror") {
		t.Errorf("it fails with %q", m.Error)
	}
	r.SetFault(nil)
	n.reach("raw", StateReady)
	n.checkTree("raw", files)
}

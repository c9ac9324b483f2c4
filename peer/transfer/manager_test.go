package transfer

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestOneTransferPerLayer: all users of a layer share its transfer, until the last one closes the layer.
func TestOneTransferPerLayer(t *testing.T) {
	r := peertest.NewRegion(t)
	image := r.Push("v1", peertest.ModelFiles(1))
	n := newNode(r)
	request := requestFor(r, "v1", image)
	var opening sync.WaitGroup
	layers := make([]*Layer, 8)
	for i := range layers {
		opening.Go(func() {
			var err error
			if layers[i], err = n.Open(wait.Context(t), request); err != nil {
				t.Error(err)
			}
		})
	}
	opening.Wait()
	for _, layer := range layers {
		if layer.transfer != layers[0].transfer {
			t.Fatal("one layer has two transfers")
		}
		mustWait(t, layer)
	}
	for _, layer := range layers {
		if got := len(n.SwarmKeys()); got != 1 {
			t.Errorf("the node is in %d swarms before the last Close, want 1", got)
		}
		layer.Close()
	}
	if got := n.SwarmKeys(); len(got) != 0 {
		t.Errorf("after the last Close, the node is in the swarms %v", got)
	}
	if sent := r.Registry.Sent(request.Digest); sent != request.Size || n.Stats().FromRegistry != sent {
		t.Errorf("the registry has sent %d bytes of %d, and %d were counted", sent, request.Size, n.Stats().FromRegistry)
	}
}

// TestOpenWhileClosing: a layer can be opened while its last user closes it. The next version of a model often has
// layers in common with the version that it replaces.
func TestOpenWhileClosing(t *testing.T) {
	r := peertest.NewRegion(t)
	image := r.Push("v1", peertest.ModelFiles(1))
	reading, gate := make(chan struct{}), make(chan struct{})
	var once sync.Once
	n := newNode(r, func(c *Config) {
		c.Wait = func(context.Context, int) error {
			once.Do(func() { close(reading) })
			<-gate // even if ctx has ended: this delays the end of the session
			return nil
		}
	})
	request := requestFor(r, "v1", image)
	first := n.mustOpen(t, request)
	wait.Receive(t, "the session reads", reading)
	first.transfer.mu.Lock()
	first.transfer.past.FromRegistry += 1000 // from an earlier session
	first.transfer.mu.Unlock()
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		first.Close()
	}()
	wait.Until(t, func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.transfers[request.Key()] != nil {
			return errors.New("the layer is not being closed")
		}
		return nil
	})
	if got := n.Stats().FromRegistry; got != 1000 {
		t.Errorf("while a layer is being closed, %d bytes are counted, want 1000", got)
	}
	impatient, stop := context.WithCancel(wait.Context(t))
	stop()
	if layer, err := n.Open(impatient, request); !errors.Is(err, context.Canceled) {
		t.Errorf("a caller that does not wait gets %v, %v", layer, err)
	}
	opened := make(chan error, 1)
	var second *Layer
	go func() {
		var err error
		if second, err = n.Open(wait.Context(t), request); err == nil {
			err = second.Wait(wait.Context(t))
		}
		opened <- err
	}()
	close(gate)
	wait.Receive(t, "Close returns", closed)
	if err := wait.Receive(t, "Open returns", opened); err != nil {
		t.Fatalf("cannot open the layer again: %v", err)
	}
	second.Close()
}

// TestOpenFails: a failed Open leaves nothing behind, so that the next one works.
func TestOpenFails(t *testing.T) {
	r := peertest.NewRegion(t)
	image := r.Push("v1", peertest.ModelFiles(1))
	n := newNode(r)
	request := requestFor(r, "v1", image)
	unknown := request
	unknown.Reference = "registry.example.com/a:b"
	if _, err := n.Open(wait.Context(t), unknown); err == nil || !strings.Contains(err.Error(), "neither a mirror nor an upstream") {
		t.Errorf("unknown registry: %v", err)
	}
	wrong := request
	wrong.Hashes = model.HashLayer{}
	wrong.Size++
	if _, err := n.Open(wait.Context(t), wrong); err == nil {
		t.Error("a wrong size is accepted")
	}
	layer := n.mustOpen(t, request)
	mustWait(t, layer)
	layer.Close()
}

// TestLayerOfTwoRepositories: a layer of two images is read from the repositories of both. That of the first image may
// be down, or refuse the first Pod. A user who closes the layer takes its repository along, with the login of its Pod.
func TestLayerOfTwoRepositories(t *testing.T) {
	r := peertest.NewRegion(t)
	files := peertest.ModelFiles(1)
	image := r.Push("v1", files)
	request := requestFor(r, "v1", image)
	other := request
	other.Reference = r.Host() + "/models/other:v1"
	r.PushTo(r.OpenAt(other.Reference), "v1", files)
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if strings.Contains(req.URL.Path, "/models/other/") && slices.ContainsFunc(image.Layers, func(l model.Layer) bool { return l.Digest.String() == peertest.BlobOf(req) }) {
			return peertest.RegistryDown(req)
		}
		return registryserver.Fault{}
	})
	n := newNode(r)
	first := n.mustOpen(t, other)
	second := n.mustOpen(t, request)
	defer second.Close()
	mustWait(t, second)
	first.Close()
	for _, repo := range second.transfer.repositories() {
		if repo.Reference.Repository != peertest.Repository {
			t.Errorf("after its user has closed the layer, it is still read from %s", repo.Name())
		}
	}
}

// TestWrongRawBlob: a raw blob with the wrong sha256 is fetched a few times, and then fails.
func TestWrongRawBlob(t *testing.T) {
	r := peertest.NewRegion(t)
	layer := r.PushRaw("raw", map[string][]byte{"config.json": []byte(`{"layers": 2}`)}).Layers[0]
	r.SetFault(peertest.WrongByte(layer.Digest))
	n := newNode(r)
	request := Request{Spec: RawBlob(layer.Digest, layer.Size), Reference: r.Reference("raw")}
	failed := n.mustOpen(t, request)
	err := failed.Wait(wait.Context(t))
	if e, ok := errors.AsType[*store.CorruptError](err); !ok || e.Key != request.Key() {
		t.Errorf("got %v, want a CorruptError of %s", err, layer.Digest)
	}
	if sent := r.Registry.Sent(layer.Digest); sent != maxWrongCopies*layer.Size {
		t.Errorf("the registry has sent %d bytes, want %d copies of %d", sent, maxWrongCopies, layer.Size)
	}
	// The next user gets a new transfer. The end of the failed one does not affect it.
	r.SetFault(nil)
	next := n.mustOpen(t, request)
	if next.transfer == failed.transfer {
		t.Fatal("a failed transfer has a new user")
	}
	failed.Close()
	mustWait(t, next)
	again := n.mustOpen(t, request)
	if again.transfer != next.transfer {
		t.Error("one layer has two transfers")
	}
	next.Close()
	again.Close()
}

package transfer

import (
	"context"
	"testing"

	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestMain(m *testing.M) {
	aloneTimeout = wait.Patience
	// distribution never stops the broadcaster of its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

// node is a Manager with its store.
type node struct {
	*Manager
	dir   string
	store *store.Store
}

// newNode returns a node that reads from the region's registry.
func newNode(r *peertest.Region, change ...func(*Config)) *node {
	r.T.Helper()
	n := &node{dir: r.T.TempDir()}
	n.store = peertest.OpenStore(r.T, n.dir, 0)
	cfg := Config{Name: "n1", Store: n.store, Tracker: r.NewClient(), Registries: registriesOf(r)}
	for _, c := range change {
		c(&cfg)
	}
	cfg.Swarm = peertest.NewSwarm(r.T, 1, cfg.Wait)
	cfg.Registries.Connect()
	n.Manager = New(cfg)
	r.T.Cleanup(func() {
		n.Wait()
		cfg.Registries.Disconnect()
		if err := cfg.Swarm.Close(); err != nil {
			r.T.Error(err)
		}
		if err := n.store.Close(); err != nil {
			r.T.Error(err)
		}
	})
	return n
}

func registriesOf(r *peertest.Region) *Registries {
	return &Registries{Upstreams: map[string]Upstream{r.Host(): {Host: r.Host(), PlainHTTP: true}}}
}

// requestFor returns a request for the first layer of an image.
func requestFor(r *peertest.Region, tag string, image *model.Image) Request {
	l := image.Layers[0]
	return Request{Spec: store.Spec{Digest: l.Digest, Size: l.Size, Root: l.Root, Layer: &l}, Reference: r.Reference(tag)}
}

func (n *node) mustOpen(t *testing.T, r Request) *Layer {
	t.Helper()
	layer, err := n.Open(wait.Context(t), r)
	if err != nil {
		t.Fatal(err)
	}
	return layer
}

func mustWait(t *testing.T, layer *Layer) {
	t.Helper()
	if err := layer.Wait(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
}

// finder is a PeerFinder that knows some peers.
type finder struct {
	peers []wire.Peer
	keys  []string // for which it was asked
}

func (f *finder) FindPeers(_ context.Context, key string) []wire.Peer {
	f.keys = append(f.keys, key)
	return f.peers
}

func (f *finder) SwarmsChanged() {}

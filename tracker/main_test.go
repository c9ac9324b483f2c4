package tracker

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// clock is a clock that tests advance.
type clock struct {
	mu  sync.Mutex
	now time.Time
}

func newClock() *clock { return &clock{now: time.Unix(1_700_000_000, 0)} }

func (c *clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *clock) advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}

// region is a tracker on loopback. It can be restarted at the same address.
type region struct {
	t       *testing.T
	cfg     Config
	url     string
	clock   *clock
	handler atomic.Pointer[http.Handler]
	server  *Server
}

// newRegion starts a tracker. If cfg.Now is nil, the tracker uses the clock of the region.
func newRegion(t *testing.T, cfg Config) *region {
	t.Helper()
	r := &region{t: t, cfg: cfg, clock: newClock()}
	if cfg.Now == nil {
		r.cfg.Now = r.clock.Now
	}
	r.cfg.Logger = slog.New(slog.DiscardHandler)
	r.restart()
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		(*r.handler.Load()).ServeHTTP(w, req)
	}))
	t.Cleanup(web.Close)
	r.url = web.URL
	return r
}

func (r *region) restart() {
	r.t.Helper()
	s, err := New(r.cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	h := s.Handler()
	r.server = s
	r.handler.Store(&h)
}

func (r *region) client() *client.Client {
	r.t.Helper()
	c, err := client.New(client.Config{URL: r.url})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(c.Close)
	return c
}

// blob is random content with its swarm key and hash layer.
type blob struct {
	key   wire.Key
	size  int64
	layer model.HashLayer
}

func newBlob(t *testing.T, seed byte, size int64) blob {
	t.Helper()
	var h model.PieceHasher
	chunk := make([]byte, 1<<16)
	for i := range chunk {
		chunk[i] = seed + byte(i)
	}
	for left := size; left > 0; left -= int64(len(chunk)) {
		if _, err := h.Write(chunk[:min(left, int64(len(chunk)))]); err != nil {
			t.Fatal(err)
		}
	}
	layer, root := h.Sum()
	return blob{key: keyOf(seed, root), size: size, layer: layer}
}

func keyOf(seed byte, root model.Hash) wire.Key {
	key, err := wire.ParseKey(model.Hash{seed}.String() + "-" + root.String())
	if err != nil {
		panic(err)
	}
	return key
}

// testSize is the size of a blob of 16 pieces.
const testSize = 16 * model.HashLayerPiece

// node is a node that announces itself. Like a real one, it repeats its state each time.
type node struct {
	t   *testing.T
	c   *client.Client
	key wire.Key
	a   wire.Announce
}

func newNode(r *region, name, addr string, key wire.Key) *node {
	return &node{
		t: r.t, c: r.client(), key: key,
		a: wire.Announce{Node: name, Addr: addr, Size: testSize, Have: bitmap.New(model.NumPieces(testSize))},
	}
}

// ask announces the node, and reports the leases that it gets as open from then on.
func (n *node) ask(want int) wire.AnnounceReply {
	n.t.Helper()
	a := n.a
	a.Want = want
	reply, err := n.c.Announce(wait.Context(n.t), n.key, a)
	if err != nil {
		n.t.Fatal(err)
	}
	n.a.Open = append(n.a.Open, pieces(reply.Leases)...)
	return reply
}

// fetched gives the node the pieces of its open leases.
func (n *node) fetched() {
	for _, p := range n.a.Open {
		bitmap.Bitmap(n.a.Have).Set(p)
	}
	n.a.Open = nil
}

// authority issues certificates.
type authority struct {
	t   *testing.T
	dir string
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	a := &authority{t: t, dir: filepath.Join(t.TempDir(), "ca")}
	if err := certs.CreateCA(a.dir); err != nil {
		t.Fatal(err)
	}
	return a
}

func (a *authority) issue(identity string) *certs.Bundle {
	a.t.Helper()
	id, err := certs.ParseIdentity(identity)
	if err != nil {
		a.t.Fatal(err)
	}
	dir := filepath.Join(a.t.TempDir(), "leaf")
	if err := certs.Issue(a.dir, dir, id); err != nil {
		a.t.Fatal(err)
	}
	b, err := certs.Load(dir)
	if err != nil {
		a.t.Fatal(err)
	}
	return b
}

// pieces returns the pieces of the leases.
func pieces(leases []wire.Lease) (out []int) {
	for _, l := range leases {
		out = append(out, l.Piece)
	}
	return out
}

// names returns the names of the peers.
func names(peers []wire.Peer) []string {
	var all []string
	for _, p := range peers {
		all = append(all, p.Node)
	}
	return all
}

func setOf(cluster string, msg wire.Desired) (*desiredSet, error) {
	return newDesiredSet(cluster, delta.NewSet(msg), DefaultConfig().MaxModels, nil)
}

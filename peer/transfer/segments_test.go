package transfer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/wire"
)

// joinGated joins the swarm of a small blob, and runs its session. No byte arrives until open is called.
func joinGated(t *testing.T, client *swarm.Client, seed uint64) (joined *joinedSwarm, open func()) {
	t.Helper()
	content := make([]byte, 1<<20)
	storetest.Fill(content, seed)
	var hasher model.PieceHasher
	if _, err := hasher.Write(content); err != nil {
		t.Fatal(err)
	}
	hashes, root := hasher.Sum()
	length := model.PieceLength(1 << 20)
	gate := make(chan struct{})
	session, err := client.Join(swarm.Torrent{
		Digest: digest.FromBytes(content), Size: 1 << 20, Root: root, Pieces: hashes.Pieces(length, 1<<20),
	}, storetest.NewMemory(1<<20, length), swarm.JoinConfig{
		Leaser: leaseAll{}, Registries: func() []swarm.Registry { return []swarm.Registry{gatedRegistry{content, gate}} },
	})
	if err != nil {
		t.Fatal(err)
	}
	return runSession(wait.Context(t), session), func() { close(gate) }
}

// leaseAll leases both pieces of a blob.
type leaseAll struct{}

func (leaseAll) Announce(context.Context, swarm.Report) (swarm.Reply, error) {
	return swarm.Reply{Leases: []wire.Lease{{Piece: 0}, {Piece: 1}}, Interval: time.Hour}, nil
}

// gatedRegistry delivers when its gate is open.
type gatedRegistry struct {
	content []byte
	gate    <-chan struct{}
}

func (g gatedRegistry) Range(ctx context.Context, off, n int64) (io.ReadCloser, error) {
	select {
	case <-g.gate:
		return io.NopCloser(bytes.NewReader(g.content[off : off+n])), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// TestJoinInOrder: three segments are fetched at once. The next one starts when any of them is complete or has failed,
// not only the first one.
func TestJoinInOrder(t *testing.T) {
	client := peertest.NewSwarm(t, 1, nil)
	defer func() {
		if err := client.Close(); err != nil {
			t.Error(err)
		}
	}()
	const segments = 6
	var swarms []*joinedSwarm
	var open []func()
	for i := range segments {
		joined, gate := joinGated(t, client, uint64(i))
		swarms, open = append(swarms, joined), append(open, gate)
	}
	started := make(chan int, segments)
	type result struct {
		joined []*joinedSwarm
		err    error
	}
	done := make(chan result, 1)
	join := func(i int) (*joinedSwarm, error) {
		started <- i
		if i == 4 {
			return nil, nil // it was fetched without a swarm
		}
		return swarms[i], nil
	}
	go func() {
		joined, err := joinInOrder(wait.Context(t), segments, join)
		done <- result{joined, err}
	}()
	expect := func(want ...int) {
		t.Helper()
		for _, i := range want {
			if got := wait.Receive(t, "a segment starts", started); got != i {
				t.Fatalf("segment %d has started, want %d", got, i)
			}
		}
	}
	expect(0, 1, 2)
	select {
	case i := <-started:
		t.Errorf("segment %d has started beside three others", i)
	default:
	}
	open[2]()
	expect(3)
	swarms[1].cancel() // it will not be complete
	expect(4, 5)
	for _, i := range []int{0, 3, 5} {
		open[i]()
	}
	if r := wait.Receive(t, "all segments are joined", done); r.err != nil || len(r.joined) != segments-1 {
		t.Errorf("%d segments are joined, %v", len(r.joined), r.err)
	}
	for i, joined := range swarms {
		if missing := joined.session.Missing(); missing > 0 != (i == 1 || i == 4) {
			t.Errorf("segment %d misses %d pieces", i, missing)
		}
		if err := joined.stop(); err != nil {
			t.Error(err)
		}
	}
	ended, cancel := context.WithCancel(wait.Context(t))
	cancel()
	if _, err := joinInOrder(ended, 1, join); !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of the context: %v", err)
	}
}

// wrongMirror is a mirror that describes a blob with a wrong byte, and sends it so once.
type wrongMirror struct {
	t       *testing.T
	content []byte
	lies    bool // it always describes the wrong bytes

	mu       sync.Mutex
	wrong    bool
	sent     int64
	segments int // requests for segments
}

func (w *wrongMirror) ServeHTTP(out http.ResponseWriter, req *http.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	isSegments := strings.Contains(req.URL.Path, "/_shoal/segments/")
	content := w.content
	if w.wrong || isSegments && w.lies {
		content = bytes.Clone(content)
		content[len(content)/2] ^= 1
	}
	if isSegments {
		w.segments++
		var hasher model.PieceHasher
		if _, err := hasher.Write(content); err != nil {
			w.t.Error(err)
		}
		hashes, root := hasher.Sum()
		raw, err := model.SegmentList{Size: int64(len(content)), Segments: []model.Segment{{Root: root, Hashes: hashes}}}.MarshalJSON()
		if err != nil {
			w.t.Error(err)
		}
		_, _ = out.Write(raw)
		return
	}
	counted := &countingWriter{ResponseWriter: out}
	http.ServeContent(counted, req, "", time.Time{}, bytes.NewReader(content))
	if w.sent += counted.n; w.sent >= int64(len(content)) {
		w.wrong = false
	}
}

type countingWriter struct {
	http.ResponseWriter
	n int64
}

func (w *countingWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	w.n += int64(n)
	return n, err
}

// fetch fetches the blob from the mirror.
func (w *wrongMirror) fetch() (*node, *Layer) {
	w.t.Helper()
	w.content = make([]byte, minSwarmSize) // one segment
	storetest.Fill(w.content, 1)
	web := httptest.NewServer(w)
	w.t.Cleanup(web.Close)
	n := newNode(peertest.NewRegion(w.t), func(c *Config) {
		c.Registries = &Registries{Mirrors: []string{strings.TrimPrefix(web.URL, "http://")}}
	})
	layer := n.mustOpen(w.t, Request{Spec: RawBlob(digest.FromBytes(w.content), int64(len(w.content))), Reference: "registry.example.com/a:b"})
	w.t.Cleanup(layer.Close)
	mustWait(w.t, layer)
	return n, layer
}

// TestMirrorMends: a mirror that had wrong bytes is asked again to describe the blob.
func TestMirrorMends(t *testing.T) {
	w := &wrongMirror{t: t, wrong: true}
	w.fetch()
	w.mu.Lock()
	defer w.mu.Unlock()
	if size := int64(len(w.content)); w.segments != 2 || w.sent != 2*size {
		t.Errorf("the mirror was asked for segments %d times, and has sent %d bytes of %d", w.segments, w.sent, size)
	}
}

// TestMirrorThatLies: a wrong description of a blob prevents its swarm, but the node still fetches and repairs the
// blob.
func TestMirrorThatLies(t *testing.T) {
	w := &wrongMirror{t: t, lies: true}
	n, layer := w.fetch()
	files, err := filepath.Glob(filepath.Join(n.dir, "store", "blobs", "*", "data"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	peertest.Flip(t, files[0], 1_000_000)
	if right, err := layer.transfer.verify(wait.Context(t), false); right || err != nil {
		t.Errorf("the damage was not found: %v", err)
	}
	wait.Until(t, func() error {
		if err := layer.Err(); err != nil {
			t.Fatalf("the blob cannot be fetched: %v", err)
		}
		if !layer.transfer.isReady() || !layer.Blob().Verified() {
			return errors.New("the blob is not repaired")
		}
		return nil
	})
}

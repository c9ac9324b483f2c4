package swarm

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/lease"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// blob is random content with its Torrent.
type blob struct {
	bytes   []byte
	torrent Torrent
}

func newBlob(t *testing.T, size int, seed byte) blob {
	t.Helper()
	b := make([]byte, size)
	if _, err := rand.NewChaCha8([32]byte{seed}).Read(b); err != nil {
		t.Fatal(err)
	}
	var hasher model.PieceHasher
	if _, err := hasher.Write(b); err != nil {
		t.Fatal(err)
	}
	layer, root := hasher.Sum()
	pieces := layer.Pieces(model.PieceLength(int64(size)), int64(size))
	return blob{b, Torrent{
		Digest: digest.FromBytes(b), Size: int64(size), Root: root, Pieces: pieces,
	}}
}

// memory is a Storage in memory.
type memory struct {
	mu    sync.RWMutex
	bytes []byte
	have  []bool
	fail  error // returned by the next writes

	beforeRead, beforeWrite func() // may be nil
}

func newMemory(t Torrent) *memory {
	return &memory{bytes: make([]byte, t.Size), have: make([]bool, len(t.Pieces))}
}

func (m *memory) ReadAt(b []byte, off int64) (int, error) {
	if m.beforeRead != nil {
		m.beforeRead()
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	return bytes.NewReader(m.bytes).ReadAt(b, off)
}

func (m *memory) WriteAt(b []byte, off int64) (int, error) {
	if m.beforeWrite != nil {
		m.beforeWrite()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fail != nil {
		return 0, m.fail
	}
	return copy(m.bytes[off:], b), nil
}

func (m *memory) Have(i int) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.have[i]
}

func (m *memory) MarkPiece(i int) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.have[i] = true
	return nil
}

func (m *memory) Bitmap() []byte {
	m.mu.RLock()
	defer m.mu.RUnlock()
	bits := bitmap.New(len(m.have))
	for i, has := range m.have {
		if has {
			bits.Set(i)
		}
	}
	return bits
}

// fill gives m the pieces for which keep is true.
func (m *memory) fill(b blob, keep func(i int) bool) {
	for i := range b.torrent.Pieces {
		if keep(i) {
			off, n := b.torrent.span(i)
			copy(m.bytes[off:off+n], b.bytes[off:])
			m.have[i] = true
		}
	}
}

// board replaces the tracker: it contains the real lease table, without HTTP.
type board struct {
	mu    sync.Mutex
	table *lease.Table
	addrs map[string]string
	zones map[string]string
	told  map[string]int // how many peers each node got in its last reply
	down  atomic.Bool
	// noLeases means that the board returns peers, but no leases.
	noLeases bool
	hidden   string // a node that the others do not hear of
}

func newBoard(t Torrent) *board {
	return &board{
		table: lease.New(len(t.Pieces), lease.Config{}, time.Now()),
		addrs: map[string]string{},
		zones: map[string]string{},
		told:  map[string]int{},
	}
}

// leaser is the Leaser of one node.
type leaser struct {
	*board
	name, addr string
	zone       string
	pieces     int
}

func (l *leaser) Announce(_ context.Context, r Report) (Reply, error) {
	if l.down.Load() {
		return Reply{Share: true}, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.table.Expire(now)
	if r.Left {
		l.table.Remove(l.name)
		delete(l.addrs, l.name)
		return Reply{}, nil
	}
	l.addrs[l.name], l.zones[l.name] = l.addr, l.zone
	have := bitmap.Full(l.pieces)
	if !r.Complete {
		var err error
		if have, err = bitmap.Parse(r.Have, l.pieces); err != nil {
			return Reply{}, err
		}
	}
	l.table.Update(l.name, lease.Report{Zone: l.zone, Have: have, Open: r.Open, Stuck: r.Stuck, Doubts: r.Doubts, OnlyOwnZone: r.OnlyOwnZone, Run: r.Run, ImportRun: r.ImportRun}, now)
	reply := Reply{Interval: 100 * time.Millisecond}
	if r.Want+r.WantImports > 0 && !l.noLeases {
		reply.Leases, reply.Retry = l.table.LeasePieces(l.name, lease.Want{Mirror: r.Want, Imports: r.WantImports}, now)
		for i := range reply.Leases {
			reply.Leases[i].Addr = l.addrs[reply.Leases[i].From]
		}
	}
	for name, addr := range l.addrs {
		if name != l.name && name != l.hidden && l.zones[name] == l.zone {
			reply.Peers = append(reply.Peers, wire.Peer{Node: name, Addr: addr, Complete: l.table.IsComplete(name)})
		}
	}
	l.told[l.name] = len(reply.Peers)
	return reply, nil
}

// registry has a blob, and counts what it sends.
type registry struct {
	bytes    []byte
	sent     atomic.Int64
	requests atomic.Int64
	err      atomic.Pointer[error]
	spoil    atomic.Int64 // how many of the next ranges have a wrong byte
}

func (o *registry) Range(_ context.Context, off, n int64) (io.ReadCloser, error) {
	if err := o.err.Load(); err != nil {
		return nil, *err
	}
	o.sent.Add(n)
	o.requests.Add(1)
	part := o.bytes[off : off+n]
	if o.spoil.Add(-1) >= 0 {
		part = slices.Clone(part)
		part[n/2] ^= 1
	}
	return io.NopCloser(bytes.NewReader(part)), nil
}

// node is a node under test.
type node struct {
	name    string
	client  *Client
	storage *memory
	session *Session
	ended   chan error
	stop    context.CancelFunc
}

// swarmUnderTest starts nodes, each with its own IP address.
type swarmUnderTest struct {
	t        *testing.T
	blob     blob
	board    *board
	registry *registry
	first    []Registry // tried before registry
	zone     string     // of the next nodes
	slack    patience.Slack
	ca       string // folder of a CA; "" means plain text
	nodes    []*node

	// These are for the next nodes, and may be nil.
	configure func(*Config)
	prepare   func(*Client) // nil means makeSlow
	awaited   func() bool
}

func newSwarm(t *testing.T, size int) *swarmUnderTest {
	b := newBlob(t, size, 1)
	return &swarmUnderTest{t: t, blob: b, board: newBoard(b.torrent), registry: &registry{bytes: b.bytes}}
}

// bePatient lets neither the board nor the nodes take anybody for slow or dead, however busy the
// machine is. Tests that count copies call it first.
func (s *swarmUnderTest) bePatient() {
	s.slack = patience.Endless()
	s.board.table = lease.New(len(s.blob.torrent.Pieces), lease.Config{Slack: s.slack.Nodes}, time.Time{})
}

func (s *swarmUnderTest) client(name string) *Client {
	s.t.Helper()
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.%d:0", 10+len(s.nodes)))
	if err != nil {
		s.t.Fatal(err)
	}
	cfg := Config{Listener: listener, Logger: slog.New(slog.DiscardHandler), Slack: s.slack}
	if s.ca != "" {
		cfg.ServerTLS, cfg.ClientTLS = s.certificates(name)
	}
	if s.configure != nil {
		s.configure(&cfg)
	}
	c, err := New(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	if s.prepare == nil {
		makeSlow(c)
	} else {
		s.prepare(c)
	}
	return c
}

// makeSlow lets a node believe that it has received a trickle for some seconds. It then uses BitTorrent.
func makeSlow(c *Client) {
	for ago := 10 * time.Second; ago > 5*time.Second; ago -= time.Second {
		c.budget.Received(ranges.Zones, 0, time.Now().Add(-ago))
	}
}

// leaveNew leaves a node without a rate. It begins with news connections and ranges.
func leaveNew(*Client) {}

// inBothWays runs a test twice: with slow nodes, and with new ones.
func inBothWays(t *testing.T, test func(t *testing.T, s *swarmUnderTest)) {
	for name, prepare := range map[string]func(*Client){"BitTorrent": makeSlow, "news": leaveNew} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t, testSize)
			s.prepare = prepare
			test(t, s)
		})
	}
}

func (s *swarmUnderTest) certificates(name string) (server, client *tls.Config) {
	s.t.Helper()
	id, err := certs.ParseIdentity("node/" + name)
	if err != nil {
		s.t.Fatal(err)
	}
	dir := s.t.TempDir()
	if err := certs.Issue(s.ca, dir, id); err != nil {
		s.t.Fatal(err)
	}
	bundle, err := certs.Load(dir)
	if err != nil {
		s.t.Fatal(err)
	}
	return bundle.Server("node"), bundle.Client("node")
}

// start starts a node that has the pieces for which keep is true.
func (s *swarmUnderTest) start(keep func(i int) bool) *node {
	s.t.Helper()
	m := newMemory(s.blob.torrent)
	if keep != nil {
		m.fill(s.blob, keep)
	}
	return s.startWith(m)
}

func (s *swarmUnderTest) startWith(m *memory) *node {
	s.t.Helper()
	name := fmt.Sprintf("n%d", len(s.nodes))
	n := &node{name: name, client: s.client(name), storage: m, ended: make(chan error, 1)}
	session, err := n.client.Join(s.blob.torrent, m, JoinConfig{
		Leaser:     &leaser{board: s.board, name: name, zone: s.zone, addr: n.client.Addr(), pieces: len(s.blob.torrent.Pieces)},
		Registries: func() []Registry { return append(slices.Clone(s.first), s.registry) },
		Awaited:    s.awaited,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	n.session = session
	ctx, stop := context.WithCancel(s.t.Context())
	n.stop = stop
	go func() { n.ended <- session.Run(ctx) }()
	s.nodes = append(s.nodes, n)
	return n
}

// close stops all nodes. They must not return errors.
func (s *swarmUnderTest) close() {
	s.t.Helper()
	for _, n := range s.nodes {
		n.stop()
		if err := wait.Receive(s.t, "the session ends", n.ended); err != nil {
			s.t.Errorf("%s: %v", n.name, err)
		}
		if err := n.client.Close(); err != nil {
			s.t.Errorf("%s: %v", n.name, err)
		}
	}
}

// wait waits until the nodes have the whole blob.
func (s *swarmUnderTest) wait(nodes ...*node) {
	s.t.Helper()
	for _, n := range nodes {
		select {
		case <-n.session.Done():
		case err := <-n.ended:
			s.t.Fatalf("%s ended: %v", n.name, err)
		case <-wait.Context(s.t).Done():
			s.t.Fatalf("%s has only the pieces %08b", n.name, n.storage.Bitmap())
		}
		if !bytes.Equal(n.storage.bytes, s.blob.bytes) {
			s.t.Errorf("%s has wrong bytes", n.name)
		}
	}
}

const testSize = 12<<20 + 12345

func none(int) bool { return false }

// withAndWithoutTLS runs a test twice: with plain text, and with mutual TLS.
func withAndWithoutTLS(t *testing.T, test func(t *testing.T, s *swarmUnderTest)) {
	t.Run("plain text", func(t *testing.T) { test(t, newSwarm(t, testSize)) })
	t.Run("TLS", func(t *testing.T) {
		s := newSwarm(t, testSize)
		s.ca = t.TempDir()
		if err := certs.CreateCA(s.ca); err != nil {
			t.Fatal(err)
		}
		test(t, s)
	})
}

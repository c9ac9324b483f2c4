package swarm

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/anacrolix/torrent"
	"github.com/anacrolix/torrent/metainfo"
	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

// Config configures a Client.
type Config struct {
	// Listener accepts connections from other nodes. The Client closes it. Outgoing
	// connections also use the listener's IP address. The torrent library bans the IP address that wrong bytes came
	// from. So all connections of a node must come from one address that no other node uses.
	Listener net.Listener
	// ServerTLS and ClientTLS configure mutual TLS. If both are nil, connections are plain text.
	ServerTLS, ClientTLS *tls.Config
	// Cluster returns the cluster in the node's certificate, whose controller may read drafts. nil means none.
	Cluster func() string
	// Download and Upload limit the bytes from and to peers. nil means no limit. Their burst must be at least BlockSize.
	Download, Upload *rate.Limiter
	// Wait is called before n bytes are read from a registry, or from a node in another zone. It blocks as long as the node
	// should wait. nil means that the node never waits.
	Wait func(ctx context.Context, n int) error
	// Hurry is called when Client.IsAwaited begins to return true. It may be nil.
	Hurry func()
	// Logger receives warnings. nil means slog.Default.
	Logger *slog.Logger
	// Slack is for tests.
	Slack patience.Slack
}

// Client manages the connections of one node for all blobs.
type Client struct {
	id       string // random; see acceptNews
	log      *slog.Logger
	listener net.Listener
	bt       *torrent.Client
	ranges   *rangeTransfer
	reached  reachedNodes
	batches  tlsbatch.Duplex
	wait     func(ctx context.Context, n int) error
	download *rate.Limiter // can be nil
	slack    time.Duration // patience.Slack.Nodes

	budget     ranges.Budget
	tuner      *readahead.Tuner // see streams.go
	neighbours holderFailures   // by address; only BitTorrent is used with those that are avoided

	mu                     sync.Mutex
	podTrial, preloadTrial ranges.Trial
	sessions               map[metainfo.Hash]*Session
}

// New returns a Client. It accepts connections at once.
func New(cfg Config) (*Client, error) {
	if cfg.Listener == nil {
		return nil, errors.New("swarm: no listener")
	}
	if (cfg.ServerTLS == nil) != (cfg.ClientTLS == nil) {
		return nil, errors.New("swarm: TLS on one side only")
	}
	for _, l := range []*rate.Limiter{cfg.Download, cfg.Upload} {
		if l != nil && l.Burst() < BlockSize {
			return nil, fmt.Errorf("swarm: a limiter with a burst of %d bytes never allows a block of %d", l.Burst(), BlockSize)
		}
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.Wait == nil {
		cfg.Wait = func(context.Context, int) error { return nil }
	}
	if cfg.Cluster == nil {
		cfg.Cluster = func() string { return "" }
	}
	if cfg.Hurry == nil {
		cfg.Hurry = func() {}
	}
	c := &Client{
		id: rand.Text(), log: cfg.Logger, listener: cfg.Listener, wait: cfg.Wait, download: cfg.Download, slack: cfg.Slack.Nodes,
		sessions: map[metainfo.Hash]*Session{}, batches: tlsbatch.NewDuplex(),
		preloadTrial: ranges.Trial{Preload: true}, tuner: ranges.NewTuner(),
	}
	bt, err := torrent.NewClient(c.libraryConfig(cfg))
	if err != nil {
		return nil, fmt.Errorf("swarm: %w", err)
	}
	c.bt = bt
	listener := cfg.Listener
	if cfg.ServerTLS != nil {
		// The handshake happens at the first read: in sharedListener.dispatch.
		listener = c.batches.Listener(listener, cfg.ServerTLS)
	}
	shared := newSharedListener(listener, firstByteTime+c.slack)
	bt.AddListener(limitedListener{protocolListener{shared, shared.bitTorrent}, c})
	bt.AddDialer(limitedDialer{c.newDialer(cfg), c})
	c.ranges = newRangeTransfer(c, protocolListener{shared, shared.http}, cfg)
	return c, nil
}

// Addr returns the address at which the node accepts peers.
func (c *Client) Addr() string { return c.listener.Addr().String() }

// Moved returns how many bytes the node has received from peers and sent to others so far. It does not include the bytes for
// which Config.Wait was called.
func (c *Client) Moved() (received, sent int64) {
	stats := c.bt.ConnStats()
	received = stats.BytesReadData.Int64() + c.ranges.received.Load()
	sent = stats.BytesWrittenData.Int64() + c.ranges.sent.Load()
	return received, sent
}

// Rate returns how many bytes per second the node receives for all blobs.
func (c *Client) Rate() int64 { return c.budget.Rate(time.Now()) }

// LayersAtOnce returns how many blobs the node should fetch at the same time. It follows the rate.
func (c *Client) LayersAtOnce() int { return c.budget.Layers(time.Now()) }

// countLayers records that the node fetches n more layers, or fewer if n is negative.
func (c *Client) countLayers(n int) {
	c.budget.CountLayers(n)
	c.tuner.CountBlobs(n)
}

// noteRoundTrip records how long a call to the tracker took. The mirror is about as far away.
func (c *Client) noteRoundTrip(took time.Duration) {
	c.budget.NoteRoundTrip(took)
	c.tuner.NoteAnswer(took)
}

// IsAwaited reports whether a Pod on another node waits for pieces of this node, which no mirror has.
func (c *Client) IsAwaited() bool {
	return time.Since(time.Unix(0, c.ranges.awaitedAt.Load())) < 3*askInterval
}

// Close closes all connections. All Sessions must have ended first.
func (c *Client) Close() error {
	err := c.listener.Close()
	return errors.Join(append(c.bt.Close(), err, c.ranges.close())...)
}

// sessionOf returns the Session of a torrent. It returns nil if a connection ended before it was clear which blob it is for.
func (c *Client) sessionOf(t *torrent.Torrent) *Session {
	if t == nil {
		return nil
	}
	return c.findSession(t.InfoHash())
}

// findSession returns nil if the node is not in the swarm.
func (c *Client) findSession(hash metainfo.Hash) *Session {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sessions[hash]
}

func (c *Client) removeSession(hash metainfo.Hash) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.sessions, hash)
}

// bannedHosts returns the IP addresses from which the library has received wrong bytes.
func (c *Client) bannedHosts() []string { return c.bt.BadPeerIPs() }

// dialer connects to other nodes, by TLS if configured, from the node's own address.
type dialer struct {
	net     net.Dialer
	tls     *tls.Config
	batches tlsbatch.Duplex
	reached *reachedNodes
}

func (c *Client) newDialer(cfg Config) *dialer {
	d := &dialer{tls: cfg.ClientTLS, batches: c.batches, reached: &c.reached}
	if a, ok := cfg.Listener.Addr().(*net.TCPAddr); ok && !a.IP.IsUnspecified() {
		d.net.LocalAddr = &net.TCPAddr{IP: a.IP, Zone: a.Zone}
	}
	return d
}

// DialerNetwork implements the library's dialer.T.
func (d *dialer) DialerNetwork() string { return "tcp" }

// Dial implements the library's dialer.T. It returns after the role of the other side was verified.
func (d *dialer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := d.net.DialContext(ctx, "tcp", addr)
	if err != nil || d.tls == nil {
		return conn, err
	}
	secure := d.batches.Client(conn, d.tls)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("TLS with peer %s: %w", addr, err)
	}
	d.reached.add(hostOf(addr))
	return secure, nil
}

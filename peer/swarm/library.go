package swarm

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/anacrolix/torrent"
	"github.com/anacrolix/torrent/metainfo"
	pp "github.com/anacrolix/torrent/peer_protocol"
	"github.com/anacrolix/torrent/storage"
	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// This file configures the torrent library, and receives its callbacks. The library calls them with its lock held, so they
// only record what happens.

// libraryConfig returns the settings for the library. Its defaults are made for the public internet.
func (c *Client) libraryConfig(cfg Config) *torrent.ClientConfig {
	s := torrent.NewDefaultClientConfig()
	s.DefaultStorage = noStorage{} // the default opens a database in the working directory
	s.ListenHost = func(string) string { return "" }
	s.DisableTCP, s.DisableUTP, s.NoDHT = true, true, true // only our own listener and dialer
	s.DisablePEX, s.DisableTrackers = true, true
	s.DisableWebtorrent, s.DisableWebseeds = true, true
	s.NoDefaultPortForwarding = true
	// Otherwise, a peer gets at most 100 KiB more than it has sent.
	s.Seed = true
	// Otherwise, the node accepts no connections while no torrent needs any. See also Session.wantLastPiece.
	s.AlwaysWantConns = true
	// When both sides have all pieces, the library would close their connection while it completes a piece, and look
	// for new connections. In that state, its own consistency check can panic. Session.closeCompletePeers closes such
	// connections instead.
	s.DropMutuallyCompletePeers = false
	// With a shorter time, slow blocks are requested twice. With 5 s, a fifth of the blocks arrived twice when sixty
	// nodes shared links of 20 Mbit/s. Pieces that are really stuck are reported to the tracker (offers.stuck).
	s.StealRequestGrace = 30*time.Second + c.slack
	// With any limit, the link is idle while hashing is behind. With 32 MiB, a transfer took 1.60 times the ideal duration.
	s.MaxUnverifiedBytes = 0
	s.MaxAllocPeerRequestDataPerConn = 4 * BlockSize
	s.DialRateLimiter = rate.NewLimiter(100, 100)
	// Connections already use TLS, or are configured as plain text. A second layer of encryption would only waste CPU.
	s.HeaderObfuscationPolicy = torrent.HeaderObfuscationPolicy{RequirePreferred: true}
	if cfg.Upload != nil { // for cfg.Download, see limitedConn
		s.UploadRateLimiter = cfg.Upload
	}
	s.ExtendedHandshakeClientVersion = rangesVersion
	s.Slogger = slog.New(warnOnly{cfg.Logger.Handler()})
	s.Callbacks.ReadMessage = c.onMessage
	s.Callbacks.ReadExtendedHandshake = c.onHandshake
	s.Callbacks.PeerConnClosed = c.onClosed
	s.Callbacks.ReceivedUsefulData = append(s.Callbacks.ReceivedUsefulData, c.onBlock)
	s.Callbacks.SentRequest = append(s.Callbacks.SentRequest, c.onRequest)
	s.Callbacks.DeletedRequest = append(s.Callbacks.DeletedRequest, c.onRequestEnd)
	return s
}

// onMessage records which pieces a peer has.
func (c *Client) onMessage(from *torrent.PeerConn, m *pp.Message) {
	switch m.Type {
	case pp.Have, pp.Bitfield, pp.HaveAll:
	default:
		return
	}
	s := c.sessionOf(from.Torrent())
	if s == nil {
		return
	}
	switch m.Type {
	case pp.Have:
		s.offers.add(from, int(m.Index.Int()))
	case pp.Bitfield:
		s.offers.addBitfield(from, m.Bitfield)
	case pp.HaveAll:
		s.offers.addAll(from)
	}
}

// rangesVersion is the client version (BEP 10, v) of peers that send runs of pieces by HTTP.
const rangesVersion = "shoal/ranges"

// defaultMaxRequests is how many requests a peer accepts at the same time if it does not say (BEP 10, reqq).
const defaultMaxRequests = 250

// onHandshake records the address at which a new peer accepts connections, and limits the requests to it. The library uses the
// changed value in m.
func (c *Client) onHandshake(conn *torrent.PeerConn, m *pp.ExtendedHandshakeMessage) {
	s := c.sessionOf(conn.Torrent())
	if s == nil {
		return
	}
	p := &connectedPeer{conn: conn, window: NewWindow(cmp.Or(m.Reqq, defaultMaxRequests))}
	if m.Port > 0 {
		p.addr = net.JoinHostPort(hostOf(conn.RemoteAddr.String()), strconv.Itoa(m.Port))
	}
	if m.V == rangesVersion && p.addr != "" {
		s.offers.setAddr(conn, p.addr)
	}
	m.Reqq = p.window.Limit()
	s.addPeer(p)
}

// onClosed records that a peer has disconnected.
func (c *Client) onClosed(conn *torrent.PeerConn) {
	if s := c.sessionOf(conn.Torrent()); s != nil {
		s.offers.removePeer(conn, time.Now())
		s.removePeer(&conn.Peer)
	}
}

// onBlock records a block that the node requested and still needed. Other blocks do not count: a peer could send them only to
// look useful.
func (c *Client) onBlock(e torrent.ReceivedUsefulDataEvent) {
	if s := c.sessionOf(e.Peer.Torrent()); s != nil {
		now := time.Now()
		s.noteBlock(hostOf(e.Peer.RemoteAddr.String()), now)
		c.tuner.CountRunning(1, now) // a block counts as a short range, or the tuner would take the node for idle
		s.countReceived(ranges.Neighbours, int64(len(e.Message.Piece)), now)
		c.tuner.CountRunning(-1, now)
		if c.budget.IsFast(now) {
			concurrent.Wake(s.offers.changed)
		}
	}
}

// onRequest records the request for a block.
func (c *Client) onRequest(e torrent.PeerRequestEvent) {
	if s := c.sessionOf(e.Peer.Torrent()); s != nil {
		now := time.Now()
		s.offers.addRequest(int(e.Index), now)
		if w := s.windowOf(e.Peer); w != nil {
			w.AddRequest(now)
		}
	}
}

// onRequestEnd records that a block has arrived, or is no longer expected. The library then uses the new limit for its next
// requests.
func (c *Client) onRequestEnd(e torrent.PeerRequestEvent) {
	s := c.sessionOf(e.Peer.Torrent())
	if s == nil {
		return
	}
	conn, ok := e.Peer.TryAsPeerConn()
	if w := s.windowOf(e.Peer); w != nil && ok {
		w.EndRequest(time.Now())
		conn.PeerMaxRequests = w.Limit()
	}
}

// noStorage returns an error for torrents without their own storage.
type noStorage struct{}

func (noStorage) OpenTorrent(context.Context, *metainfo.Info, metainfo.Hash) (storage.TorrentImpl, error) {
	return storage.TorrentImpl{}, errors.New("swarm: torrent without storage")
}

// warnOnly removes the library's messages below the level Warn from the log.
type warnOnly struct{ slog.Handler }

func (w warnOnly) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= slog.LevelWarn && w.Handler.Enabled(ctx, l)
}

func (w warnOnly) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warnOnly{w.Handler.WithAttrs(attrs)}
}

func (w warnOnly) WithGroup(name string) slog.Handler { return warnOnly{w.Handler.WithGroup(name)} }

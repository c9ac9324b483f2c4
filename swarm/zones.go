package swarm

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/anacrolix/torrent/metainfo"
	"golang.org/x/time/rate"
)

const (
	// maxExports is how many pieces a node sends to other zones at the same time.
	maxExports = 32
	// zoneIdleTime is how long a connection to another zone stays open without a request.
	zoneIdleTime = 30 * time.Second
	// zoneDialTime is how long a node in another zone may take to accept a connection.
	zoneDialTime = 3 * time.Second
	// zoneStallTime is how long a node in another zone may take to begin its answer, and then to send each
	// zonePartBytes of the body. The minimum rate is therefore 6 KiB per second.
	zoneStallTime = 10 * time.Second
	zonePartBytes = 64 << 10
)

// zoneTransfer exchanges pieces with nodes of other zones. Inside a zone, BitTorrent distributes all pieces to all nodes.
// Between zones it would send each piece many times over a link that can be slow. So a node requests single pieces, on a
// lease, by HTTP on the BitTorrent port of the other node:
//
//	GET /v1/swarms/{info hash}/pieces/{number}
//
// The answer is the piece, or 404 if the node does not have it.
type zoneTransfer struct {
	client    *Client
	server    *http.Server
	http      *http.Client
	upload    *rate.Limiter // can be nil
	slots     chan struct{}
	ended     chan struct{}
	sent      atomic.Int64  // bytes
	stallTime time.Duration // zoneStallTime, except in tests
}

func newZoneTransfer(c *Client, l net.Listener, cfg Config) *zoneTransfer {
	dialer := c.newDialer(cfg)
	z := &zoneTransfer{client: c, upload: cfg.Upload, slots: make(chan struct{}, maxExports), ended: make(chan struct{}), stallTime: zoneStallTime}
	z.http = &http.Client{
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				ctx, cancel := context.WithTimeout(ctx, zoneDialTime)
				defer cancel()
				return dialer.Dial(ctx, addr)
			},
			MaxIdleConns: maxExports, MaxIdleConnsPerHost: MaxLeases, IdleConnTimeout: zoneIdleTime,
			DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/swarms/{hash}/pieces/{piece}", z.sendPiece)
	z.server = &http.Server{
		Handler: mux, ReadHeaderTimeout: firstByteTime, IdleTimeout: 2 * zoneIdleTime, MaxHeaderBytes: 8 << 10,
		ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug),
	}
	go func() {
		defer close(z.ended)
		_ = z.server.Serve(l) // ends when the listener is closed
	}()
	return z
}

// close ends all transfers.
func (z *zoneTransfer) close() error {
	err := z.server.Close()
	<-z.ended
	z.http.CloseIdleConnections()
	if errors.Is(err, net.ErrClosed) {
		return nil // the listener was closed before
	}
	return err
}

// sendPiece handles the request of a node in another zone.
func (z *zoneTransfer) sendPiece(w http.ResponseWriter, r *http.Request) {
	var hash metainfo.Hash
	if raw, err := hex.DecodeString(r.PathValue("hash")); err != nil || copy(hash[:], raw) != len(hash) || len(raw) != len(hash) {
		http.Error(w, "the path must contain the info hash of the swarm: 40 hex digits", http.StatusBadRequest)
		return
	}
	z.client.mu.Lock()
	s := z.client.sessions[hash]
	z.client.mu.Unlock()
	i, err := strconv.Atoi(r.PathValue("piece"))
	if s == nil || err != nil || i < 0 || i >= len(s.torrent.Pieces) || !s.verifier.store.Have(i) {
		http.Error(w, "the node does not hold this piece", http.StatusNotFound)
		return
	}
	select {
	case z.slots <- struct{}{}:
		defer func() { <-z.slots }()
	case <-r.Context().Done():
		return
	}
	off, n := s.torrent.span(i)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(n, 10))
	buf := make([]byte, min(fetchBuffer, n))
	for end := off + n; off < end; {
		part := buf[:min(int64(len(buf)), end-off)]
		if err := z.sendPart(w, r, s, part, off); err != nil {
			z.client.log.Debug("piece not sent to another zone", "digest", s.torrent.Digest, "piece", i, "error", err)
			panic(http.ErrAbortHandler) // so that the receiver does not take this for the end of the body
		}
		off += int64(len(part))
	}
}

// sendPart reads len(part) bytes of the blob at off, and sends them.
func (z *zoneTransfer) sendPart(w http.ResponseWriter, r *http.Request, s *Session, part []byte, off int64) error {
	if z.upload != nil {
		if err := z.upload.WaitN(r.Context(), len(part)); err != nil {
			return err
		}
	}
	if _, err := s.verifier.store.ReadAt(part, off); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	// Without a deadline, a client that reads nothing would occupy its slot forever.
	if err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(3 * zoneStallTime)); err != nil {
		return err
	}
	n, err := w.Write(part)
	s.exported.Add(int64(n))
	z.sent.Add(int64(n))
	return err
}

// zoneNode is a node in another zone. It implements Registry for whole pieces.
type zoneNode struct {
	session *Session
	addr    string
}

// Range implements Registry.
func (n zoneNode) Range(ctx context.Context, off, length int64) (io.ReadCloser, error) {
	zones := n.session.client.zones
	ctx, cancel := context.WithCancelCause(ctx)
	body := newStallingBody(zones.stallTime, cancel)
	_, pieceLength := n.session.torrent.span(0)
	url := fmt.Sprintf("http://%s/v1/swarms/%s/pieces/%d", n.addr, n.session.hash.HexString(), off/pieceLength)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, errors.Join(err, body.Close())
	}
	resp, err := zones.http.Do(req) //nolint:bodyclose // stallingBody closes it
	if err != nil {
		return nil, errors.Join(err, body.Close())
	}
	body.begin(resp.Body)
	if resp.StatusCode != http.StatusOK || resp.ContentLength != length {
		return nil, errors.Join(fmt.Errorf("%s answers %s with %d bytes, want %d", url, resp.Status, resp.ContentLength, length), body.Close())
	}
	return body, nil
}

package swarm

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/anacrolix/torrent/metainfo"
	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// maxExports is how many ranges a node sends at the same time.
	maxExports = 96
	// idleTime is how long a connection for ranges stays open without a request.
	idleTime = 30 * time.Second
	// dialTime is how long another node may take to accept a connection.
	dialTime = 3 * time.Second
	// zoneStallTime is how long a node in another zone may send nothing.
	zoneStallTime = 10 * time.Second
	// zoneFloor and neighbourFloor are the rates in bytes per second below which a node is slow, whatever others
	// deliver. They are lower than for a registry, because a slow node's work falls to the mirror.
	zoneFloor, neighbourFloor = 6 << 10, 32 << 10
	// waitingHeader has the value waitingValue if a Pod waits for the pieces, and no mirror has them (RFC 9218).
	waitingHeader, waitingValue = "Priority", "u=0"
)

// rangeTransfer exchanges runs of pieces with other nodes, by HTTP on their BitTorrent port:
//
//	GET /v1/swarms/{info hash}/pieces/{number}?count={pieces}&busy={ranges}
//
// The answer has the pieces, or is 404 if the node lacks one of them. count defaults to 1.
// busy is optional. It lets a node answer 429 if it is sending that many such ranges (uplink.go).
//
// Nodes of different zones use it for leased pieces, because BitTorrent would send each piece many times over a link that
// can be slow. Neighbours use it unless their link is slow (neighbours.go). They also begin their news connections here
// (newsconn.go). The controller reads drafts here (drafts.go).
type rangeTransfer struct {
	findSession func(metainfo.Hash) *Session
	server      *http.Server
	http        *http.Client
	upload      *rate.Limiter // can be nil
	hurry       func()
	uplink      uplink
	slots       chan struct{}
	ended       chan struct{}
	sent        atomic.Int64  // bytes
	received    atomic.Int64  // bytes from neighbours
	awaitedAt   atomic.Int64  // when the last request with waitingHeader arrived (UnixNano)
	stallTime   time.Duration // zoneStallTime, except in tests
	writeTime   time.Duration // how long a receiver may read nothing

	// See drafts.go.
	cluster      func() string
	openDraft    atomic.Pointer[OpenDraftFile]
	draftSlots   chan struct{}
	sentOfDrafts atomic.Int64 // bytes

	// A node's rate is compared with that of the others that it reaches in the same way.
	zones, neighbours pace.Link
}

func newRangeTransfer(c *Client, l net.Listener, cfg Config) *rangeTransfer {
	dialer := c.newDialer(cfg)
	z := &rangeTransfer{
		findSession: c.findSession, upload: cfg.Upload, hurry: cfg.Hurry, stallTime: zoneStallTime + c.slack,
		slots: make(chan struct{}, maxExports), ended: make(chan struct{}),
		zones: pace.Link{Floor: zoneFloor}, neighbours: pace.Link{Floor: neighbourFloor},
		writeTime: 3*zoneStallTime + c.slack, cluster: cfg.Cluster, draftSlots: make(chan struct{}, maxDraftFiles),
	}
	z.http = &http.Client{
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				ctx, cancel := context.WithTimeout(ctx, dialTime+c.slack)
				defer cancel()
				return dialer.Dial(ctx, addr)
			},
			MaxIdleConns: 2 * maxExports, MaxIdleConnsPerHost: maxExports, IdleConnTimeout: idleTime,
			DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/swarms/{hash}/pieces/{piece}", onlyFor(caller.mayShare, z.sendRun))
	mux.HandleFunc("GET /v1/swarms/{hash}/news", onlyFor(caller.mayShare, z.acceptNews))
	mux.HandleFunc("GET "+wire.DraftsPath+"/{id}/file", onlyFor(z.mayReadDrafts, z.sendDraftFile))
	z.server = &http.Server{
		Handler: mux, ReadHeaderTimeout: firstByteTime + c.slack, IdleTimeout: 2 * idleTime, MaxHeaderBytes: 8 << 10,
		ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(withSocket(ctx, conn), callerKey{}, callerOf(conn))
		},
	}
	go func() {
		defer close(z.ended)
		_ = z.server.Serve(l) // ends when the listener is closed
	}()
	return z
}

// close ends all transfers.
func (z *rangeTransfer) close() error {
	err := z.server.Close()
	<-z.ended
	z.http.CloseIdleConnections()
	if errors.Is(err, net.ErrClosed) {
		return nil // the listener was closed before
	}
	return err
}

// parseInfoHash returns the swarm that a request names. If that is invalid, it answers the request.
func parseInfoHash(w http.ResponseWriter, r *http.Request) (_ metainfo.Hash, ok bool) {
	hash, err := hex.DecodeString(r.PathValue("hash"))
	if err != nil || len(hash) != metainfo.HashSize {
		http.Error(w, "the path must contain the info hash of the swarm: 40 hex digits", http.StatusBadRequest)
		return metainfo.Hash{}, false
	}
	return metainfo.Hash(hash), true
}

// findRun returns the Session and the pieces that a request names. If the node lacks them, it answers the request, and
// returns nil.
func (z *rangeTransfer) findRun(w http.ResponseWriter, r *http.Request) (*Session, ranges.Run) {
	hash, ok := parseInfoHash(w, r)
	if !ok {
		return nil, ranges.Run{}
	}
	count, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("count"), "1"))
	if err != nil || count < 1 {
		http.Error(w, "count must be a number of pieces, at least 1", http.StatusBadRequest)
		return nil, ranges.Run{}
	}
	s := z.findSession(hash)
	first, err := strconv.Atoi(r.PathValue("piece"))
	held := s != nil && err == nil && first >= 0 && count <= len(s.torrent.Pieces)-first
	for i := 0; held && i < count; i++ {
		held = s.storage.Have(first + i)
	}
	if !held {
		http.Error(w, "the node does not hold these pieces", http.StatusNotFound)
		return nil, ranges.Run{}
	}
	return s, ranges.Run{First: first, Count: count}
}

// sendRun handles the request of another node.
func (z *rangeTransfer) sendRun(w http.ResponseWriter, r *http.Request) {
	s, run := z.findRun(w, r)
	if s == nil {
		return
	}
	if r.Header.Get(waitingHeader) == waitingValue {
		z.awaitedAt.Store(time.Now().UnixNano())
		z.hurry()
	}
	off, _ := s.torrent.span(run.First)
	last, n := s.torrent.span(run.End() - 1)
	end := last + n
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(end-off, 10))
	if r.Method == http.MethodHead {
		return
	}
	if busy, _ := strconv.Atoi(r.URL.Query().Get("busy")); busy > 0 {
		began, length := time.Now(), end-off
		if !z.uplink.admit(busy, length, began) {
			w.Header().Set("Content-Length", "0") // an unread body would cost the connection
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		defer func() { z.uplink.end(began, length, time.Now()) }()
		limitUnsent(r.Context(), unsentBytes)
		defer limitUnsent(r.Context(), 0)
	}
	select {
	case z.slots <- struct{}{}:
		defer func() { <-z.slots }()
	case <-r.Context().Done():
		return
	}
	if err := z.sendSpan(w, r, span{s.storage, off, end}, &s.exported); err != nil {
		s.log.Debug("pieces not sent to another node", "piece", run.First, "error", err)
		panic(http.ErrAbortHandler) // so that the receiver does not take this for the end of the body
	}
}

// span is the bytes of a blob from off to end.
type span struct {
	blob     io.ReaderAt
	off, end int64
}

// sendSpan sends a body within the upload limit, and adds its bytes to count.
func (z *rangeTransfer) sendSpan(w http.ResponseWriter, r *http.Request, s span, count *atomic.Int64) error {
	buf := ranges.GetBuffer()
	defer ranges.PutBuffer(buf)
	for off := s.off; off < s.end; off += ranges.BufferSize {
		part := buf[:min(ranges.BufferSize, s.end-off)]
		if z.upload != nil {
			if err := z.upload.WaitN(r.Context(), len(part)); err != nil {
				return err
			}
		}
		if _, err := s.blob.ReadAt(part, off); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		// Without a deadline, a client that reads nothing would occupy its slot forever.
		if err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(z.writeTime)); err != nil {
			return err
		}
		// The bytes count before the write, so that no receiver has more than its sender has counted.
		count.Add(int64(len(part)))
		z.sent.Add(int64(len(part)))
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	return nil
}

// otherNode is a node that sends ranges of whole pieces. It implements ranges.Holder.
type otherNode struct {
	http        *http.Client
	hash        metainfo.Hash
	pieceLength int64
	addr        string
	stallTime   time.Duration
	link        *pace.Link
	transfer    *pace.Transfer // nil if a slow connection is not replaced
	busy        int            // 0 if the node may not decline
	isFast      bool           // this node is; see wakeRarely
}

// nodeInOtherZone returns the holder of an import.
func (s *Session) nodeInOtherZone(addr string) otherNode {
	return otherNode{
		http: s.transfer.http, hash: s.hash, pieceLength: s.pieceLength,
		addr: addr, stallTime: s.transfer.stallTime, link: &s.transfer.zones, isFast: s.budget.IsFast(time.Now()),
	}
}

// neighbour returns a holder in the node's own zone.
func (s *Session) neighbour(addr string, crowded bool) otherNode {
	n := s.nodeInOtherZone(addr)
	n.link = &s.transfer.neighbours
	if !crowded { // on crowded links, one lost packet can cause such a pause
		n.stallTime = SilentAfter + s.client.slack
	}
	return n
}

// readFromNode is readRun for another node. A slow connection is replaced once. If the new one is slow, too, the
// error is pace.ErrSlow: another holder is the better replacement.
func (s *Session) readFromNode(ctx context.Context, from otherNode, run ranges.Run, way ranges.Way,
	received func(n int64, now time.Time),
) (rest ranges.Run, err error) {
	from.transfer = new(pace.Transfer)
	rest, err = s.readRun(ctx, from, run, way, received)
	if errors.Is(err, pace.ErrSlow) {
		return s.readRun(ctx, from, rest, way, received)
	}
	return rest, err
}

func (n otherNode) newRequest(ctx context.Context, method string, run ranges.Run) (*http.Request, error) {
	url := fmt.Sprintf("http://%s/v1/swarms/%s/pieces/%d?count=%d", n.addr, n.hash.HexString(), run.First, run.Count)
	if n.busy > 0 {
		url += "&busy=" + strconv.Itoa(n.busy)
	}
	return http.NewRequestWithContext(ctx, method, url, http.NoBody)
}

// Range implements ranges.Holder.
func (n otherNode) Range(ctx context.Context, off, length int64) (io.ReadCloser, error) {
	ctx, watch := pace.Start(ctx, n.link, n.transfer, n.stallTime)
	var conn net.Conn
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { conn = got.Conn }})
	watch.Wait()
	resp, err := n.requestRange(ctx, off, length) //nolint:bodyclose // the caller closes it
	if err != nil {
		watch.Stop()
		return nil, watch.Explain(err)
	}
	if n.isFast {
		resp.Body = wakeRarely(resp.Body, length, conn)
	}
	return watch.Answer(resp, n.http), nil
}

func (n otherNode) requestRange(ctx context.Context, off, length int64) (*http.Response, error) {
	piece := n.pieceLength
	req, err := n.newRequest(ctx, http.MethodGet, ranges.Run{First: int(off / piece), Count: int((length + piece - 1) / piece)})
	if err != nil {
		return nil, err
	}
	resp, err := n.http.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusTooManyRequests && n.busy > 0 {
		resp.Body.Close()
		return nil, errBusy
	}
	if resp.StatusCode != http.StatusOK || resp.ContentLength != length {
		resp.Body.Close()
		return nil, fmt.Errorf("%s answers %s with %d bytes, want %d", req.URL, resp.Status, resp.ContentLength, length)
	}
	return resp, nil
}

// tellWaiting tells the node that a Pod waits for piece i.
func (n otherNode) tellWaiting(ctx context.Context, i int) error {
	req, err := n.newRequest(ctx, http.MethodHead, ranges.Run{First: i, Count: 1})
	if err != nil {
		return err
	}
	req.Header.Set(waitingHeader, waitingValue)
	resp, err := n.http.Do(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

package swarm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// This file makes and runs news connections. Two neighbours that use ranges have one for each blob, instead of a connection
// of the torrent library, and tell each other which pieces they have (news.go). The handshake is an upgrade of HTTP, on
// the port for ranges:
//
//	GET /v1/swarms/{info hash}/news?port={at which the caller listens}&id={of the caller}
//	Upgrade: shoal-news/1
//
// The answer is 101 if the node agrees, 409 if it wants BitTorrent, and 503 if it wants no further connection now.

const newsProtocol = "shoal-news/1"

var (
	errWantsLibrary = errors.New("the neighbour wants BitTorrent")
	errNotNow       = errors.New("no further connection is wanted now")
)

// newsConn is a news connection.
type newsConn struct {
	io.ReadWriteCloser
	addr string        // at which the neighbour listens
	turn chan struct{} // receives a signal when the neighbour should get news
}

func newNewsConn(conn io.ReadWriteCloser, addr string) *newsConn {
	return &newsConn{ReadWriteCloser: conn, addr: addr, turn: make(chan struct{}, 1)}
}

// dialNews makes a news connection.
func (s *Session) dialNews(ctx context.Context, addr string) (*newsConn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTime+SilentAfter+s.client.slack)
	defer cancel()
	_, port, _ := net.SplitHostPort(s.client.Addr())
	url := fmt.Sprintf("http://%s/v1/swarms/%s/news?port=%s&id=%s", addr, s.hash.HexString(), port, s.client.id)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", newsProtocol)
	resp, err := s.transfer.http.Do(req)
	if err != nil {
		return nil, err
	}
	if conn, ok := resp.Body.(io.ReadWriteCloser); ok && resp.Header.Get("Upgrade") == newsProtocol {
		return newNewsConn(conn, addr), nil
	}
	_, _ = io.CopyN(io.Discard, resp.Body, 1<<10) // so that ranges can use the connection
	_ = resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusConflict:
		return nil, errWantsLibrary
	case http.StatusServiceUnavailable:
		return nil, errNotNow
	}
	return nil, fmt.Errorf("the neighbour answers %s", resp.Status)
}

// acceptNews handles the handshake of another node, and runs the connection.
func (z *rangeTransfer) acceptNews(w http.ResponseWriter, r *http.Request) {
	hash, ok := parseInfoHash(w, r)
	if !ok {
		return
	}
	port, err := strconv.ParseUint(r.URL.Query().Get("port"), 10, 16)
	if err != nil || port == 0 || r.Header.Get("Upgrade") != newsProtocol {
		http.Error(w, "the request must name the caller's port, and upgrade to "+newsProtocol, http.StatusBadRequest)
		return
	}
	s, addr := z.findSession(hash), net.JoinHostPort(hostOf(r.RemoteAddr), strconv.FormatUint(port, 10))
	if s != nil && !s.takesNews(addr, time.Now()) {
		w.WriteHeader(http.StatusConflict)
		return
	}
	// If two nodes dial each other at the same time, the connection of the one with the lower id stays.
	isSecond := s != nil && s.client.id < r.URL.Query().Get("id") && s.links.hasDialled(r.Context(), addr)
	if s == nil || isSecond || !s.links.admit(addr) {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	defer s.links.release(addr)
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	const answer = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + newsProtocol + "\r\n\r\n"
	if _, err := io.WriteString(conn, answer); err != nil || buffered.Reader.Buffered() > 0 { // the caller has to wait for it
		_ = conn.Close()
		return
	}
	s.exchangeNews(newNewsConn(conn, addr))
}

// exchangeNews runs a connection until it breaks, one end closes it, or both have all pieces. It reports whether the
// two nodes still need each other.
//
//nolint:contextcheck,nolintlint // a connection lasts as long as the Session, whoever has begun it
func (s *Session) exchangeNews(conn *newsConn) (isNeeded bool) {
	ctx, hangUp := context.WithCancel(s.links.ctx)
	defer hangUp()
	s.offers.addNewsPeer(conn, hangUp)
	s.closeLibraryPeers(conn.addr)
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		defer hangUp()
		s.sendNews(ctx, conn)
	}()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	if err := s.readNews(conn); errors.Is(err, errBadNews) {
		s.neighbourFailures.add(conn.addr, true, time.Now())
		s.log.Info("a neighbour sends invalid news: only BitTorrent is used with it", "peer", conn.addr, "error", err)
	}
	hangUp()
	<-sent
	isNeeded = !s.verifier.isComplete() || !s.offers.hasAll(conn)
	s.offers.removePeer(conn, time.Now())
	return isNeeded
}

func (s *Session) readNews(conn *newsConn) error {
	news := newNewsReader(conn, len(s.torrent.Pieces))
	for {
		runs, err := news.next()
		if err != nil {
			return err
		}
		if hasAll := s.offers.addRuns(conn, runs); hasAll {
			concurrent.Wake(conn.turn)
		}
	}
}

// sendNews tells the neighbour at once what the node has, and at each turn what is new. A neighbour that does not read
// blocks only this goroutine.
func (s *Session) sendNews(ctx context.Context, conn *newsConn) {
	var message []byte
	for {
		pieces, isOver := s.offers.takeNews(conn)
		if message = appendNews(message[:0], pieces); len(message) > 0 {
			if _, err := conn.Write(message); err != nil {
				return
			}
		}
		if isOver {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-conn.turn:
		}
	}
}

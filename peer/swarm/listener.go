package swarm

import (
	"errors"
	"io"
	"net"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// firstByteTime is how long a new connection may take to send its first byte. This includes the TLS handshake.
	firstByteTime = 5 * time.Second
	// maxNewConns is how many connections may be waiting for their first byte, and maxNewConnsPerHost how many from one
	// address. Each needs up to 50 KiB.
	maxNewConns, maxNewConnsPerHost = 512, 64
	// maxPeerConns is how many BitTorrent connections a node accepts for all blobs, and maxPeerConnsPerHost how many from one
	// address. A node fetches a few layers at the same time, each over one connection. A connection needs 0.2 MiB, and 1 MiB
	// more while it sends blocks to a slow reader.
	maxPeerConns, maxPeerConnsPerHost = 384, 64
	// maxRangeConns is how many connections other nodes may open for ranges and news, and maxRangeConnsPerHost how many from one
	// address, which can be a gateway. Each needs 50 KiB. One for ranges is closed after a minute without a request. The
	// news of 16 layers can take 640.
	maxRangeConns, maxRangeConnsPerHost = 1280, 256
	// bitTorrentByte is the first byte of the BitTorrent handshake: the length of the protocol's name (BEP 3).
	bitTorrentByte = 19
)

// sharedListener accepts connections for two protocols on one port. The first byte of a connection shows which protocol
// it uses: BitTorrent or HTTP. With a second port, every firewall would need
// another rule. Closing one of the two protocolListeners closes both.
type sharedListener struct {
	net.Listener
	bitTorrent, http chan net.Conn
	newConns         connections // connections that have not sent their first byte
	peerConns        connections
	rangeConns       connections
	firstByteTime    time.Duration
	ended            chan struct{}
	err              error // of Accept; valid after ended is closed
}

func newSharedListener(l net.Listener, firstByteTime time.Duration) *sharedListener {
	s := &sharedListener{
		Listener: l, bitTorrent: make(chan net.Conn), http: make(chan net.Conn), ended: make(chan struct{}), firstByteTime: firstByteTime,
		newConns:   connections{limit: maxNewConns, hostLimit: maxNewConnsPerHost},
		peerConns:  connections{limit: maxPeerConns, hostLimit: maxPeerConnsPerHost, longLived: true},
		rangeConns: connections{limit: maxRangeConns, hostLimit: maxRangeConnsPerHost, longLived: true},
	}
	go s.acceptAll()
	return s
}

func (s *sharedListener) acceptAll() {
	pauses := retry.Policy{Base: 5 * time.Millisecond, Max: time.Second}
	for failures := 0; ; {
		conn, err := s.Listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			s.err = err
			close(s.ended)
			return
		case err != nil: // such as too many open files, until some are closed
			time.Sleep(pauses.Backoff(failures))
			failures++
			continue
		}
		failures = 0
		remove, ok := s.newConns.add(conn)
		if !ok {
			go conn.Close() // a TLS connection sends a last message, which can block
			continue
		}
		go func() {
			defer remove()
			s.dispatch(conn)
		}()
	}
}

// dispatch reads the first byte of a connection, and passes the connection to the listener of its protocol.
func (s *sharedListener) dispatch(conn net.Conn) {
	first := make([]byte, 1)
	_ = conn.SetReadDeadline(time.Now().Add(s.firstByteTime))
	if _, err := io.ReadFull(conn, first); err != nil {
		_ = conn.Close()
		return
	}
	_ = conn.SetReadDeadline(time.Time{})
	accepted, counted := s.http, &s.rangeConns
	if first[0] == bitTorrentByte {
		if !callerOf(conn).mayShare() {
			_ = conn.Close()
			return
		}
		accepted, counted = s.bitTorrent, &s.peerConns
	}
	remove, ok := counted.add(conn)
	if !ok {
		if first[0] != bitTorrentByte {
			s.answerFull(conn)
		}
		_ = conn.Close()
		return
	}
	select {
	case accepted <- &startedConn{conn, first, remove}:
	case <-s.ended:
		remove()
		_ = conn.Close()
	}
}

// answerFull tells an HTTP client that there is no room for its connection. Without an answer, its node would blame a
// firewall (package reach). The client then hangs up first, because closing with an unread request sends a reset.
func (s *sharedListener) answerFull(conn net.Conn) {
	const answer = "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
	_ = conn.SetDeadline(time.Now().Add(s.firstByteTime))
	if _, err := io.WriteString(conn, answer); err == nil {
		_, _ = io.CopyN(io.Discard, conn, 64<<10) // more than any request
	}
}

// startedConn is a connection whose first byte was read already.
type startedConn struct {
	net.Conn
	first  []byte // not returned by Read yet
	remove func()
}

// NetConn is for socketOf.
func (c *startedConn) NetConn() net.Conn { return c.Conn }

// Close implements net.Conn.
func (c *startedConn) Close() error {
	c.remove()
	return c.Conn.Close()
}

// Read implements net.Conn.
func (c *startedConn) Read(b []byte) (int, error) {
	if len(c.first) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.first)
	c.first = c.first[n:]
	return n, nil
}

// protocolListener accepts the connections of one protocol.
type protocolListener struct {
	*sharedListener
	conns <-chan net.Conn
}

// Accept implements net.Listener.
func (l protocolListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.ended:
		return nil, l.err
	}
}

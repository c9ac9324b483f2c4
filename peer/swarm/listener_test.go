package swarm

import (
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// A connection that sends nothing does not delay others. Each connection reaches the listener of its protocol.
func TestSharedListener(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := newSharedListener(l, firstByteTime)
	dial := func(greeting string) net.Conn {
		conn, err := (&net.Dialer{}).DialContext(wait.Context(t), "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		if _, err := io.WriteString(conn, greeting); err != nil {
			t.Fatal(err)
		}
		return conn
	}
	silent := dial("")
	greeting := string(rune(bitTorrentByte)) + "BitTorrent protocol"
	dial(greeting)
	dial("GET / HTTP/1.1\r\n")
	defer time.AfterFunc(wait.Patience, func() { _ = protocolListener{s, s.http}.Close() }).Stop() // ends Accept
	for want, p := range map[string]protocolListener{greeting: {s, s.bitTorrent}, "GET / HTTP/1.1\r\n": {s, s.http}} {
		conn, err := p.Accept()
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, len(want))
		if _, err := io.ReadFull(conn, got); err != nil || string(got) != want {
			t.Errorf("%q, %v, want %q", got, err, want)
		}
		_ = conn.Close()
	}
	_ = silent.Close()
	if err := (protocolListener{s, s.bitTorrent}).Close(); err != nil {
		t.Error(err)
	}
	for _, p := range []protocolListener{{s, s.bitTorrent}, {s, s.http}} {
		if _, err := p.Accept(); err == nil {
			t.Error("Accept succeeds after Close")
		}
	}
}

// A peer can connect at once, even if another client opens many connections and sends nothing.
func TestSilentConnections(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := newSharedListener(l, time.Hour)
	p := protocolListener{s, s.bitTorrent}
	defer p.Close()
	dial := func(from string) net.Conn {
		t.Helper()
		conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}).DialContext(wait.Context(t), "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	defer time.AfterFunc(wait.Patience, func() { _ = p.Close() }).Stop() // ends Accept

	peer := dial("127.0.0.3") // the oldest connection
	for range 3 * maxNewConns {
		dial("127.0.0.2")
	}
	for _, conn := range []net.Conn{peer, dial("127.0.0.3")} {
		if _, err := conn.Write([]byte{bitTorrentByte}); err != nil {
			t.Fatal(err)
		}
		got, err := p.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if got.RemoteAddr().String() != conn.LocalAddr().String() {
			t.Errorf("accepted %v instead of the peer", got.RemoteAddr())
		}
		_ = got.Close()
	}
}

// A connection that sends nothing is closed after a while.
func TestFirstByteTime(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := newSharedListener(l, time.Millisecond)
	defer protocolListener{s, s.bitTorrent}.Close()
	conn, err := (&net.Dialer{}).DialContext(wait.Context(t), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the connection was not closed: %v", err)
	}
}

// fakeConn is a connection from an address.
type fakeConn struct {
	net.Conn
	address string
	closed  chan string
}

func (f *fakeConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(f.address), Port: 1} }

func (f *fakeConn) Close() error { f.closed <- f.address; return nil }

func TestConnectionLimits(t *testing.T) {
	const attacker, peer, other = "10.0.0.1", "10.0.0.2", "10.0.0.3"
	for name, c := range map[string]struct {
		connections *connections
		come        []string
		loser       string
		position    int // of the closed connection in come
	}{
		"many from one address": {&connections{limit: 9, hostLimit: 2}, []string{peer, attacker, attacker, attacker}, attacker, 1},
		"the newest is closed":  {&connections{limit: 9, hostLimit: 2, longLived: true}, []string{attacker, attacker, peer, attacker}, attacker, 3},
		"too many in total":     {&connections{limit: 3, hostLimit: 3}, []string{peer, attacker, attacker, other}, attacker, 1},
		"one from each address": {&connections{limit: 2, hostLimit: 2}, []string{peer, attacker, other}, other, 2},
	} {
		closed := make(chan string, 1)
		var conns []net.Conn
		for _, address := range c.come {
			conns = append(conns, &fakeConn{address: address, closed: closed})
			if _, ok := c.connections.add(conns[len(conns)-1]); !ok {
				_ = conns[len(conns)-1].Close()
			}
		}
		if lost := wait.Receive(t, "a connection is closed", closed); lost != c.loser || slices.Contains(c.connections.conns, conns[c.position]) || len(c.connections.conns) != len(conns)-1 {
			t.Errorf("%s: a connection from %s was closed, %d are left; want connection %d from %s to be closed", name, lost, len(c.connections.conns), c.position, c.loser)
		}
	}
}

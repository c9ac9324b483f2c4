package gossip

import (
	"log"
	"net"
	"strings"
	"sync"
	"syscall"

	"github.com/hashicorp/memberlist"
)

const (
	// maxIncoming is how many bytes all open TCP connections together may have sent. memberlist keeps up to 20 MiB of
	// each connection in memory before it checks the key. The state of a region with 5,000 nodes takes 4 MiB.
	maxIncoming = 16 << 20
	// connectionBytes is how many bytes an open connection counts for before it has sent anything.
	connectionBytes = 16 << 10
	// bindTries is how many TCP ports are tried until one is free for UDP, too.
	bindTries = 10
)

// transport is memberlist's transport with a limit for what arrives by TCP.
type transport struct {
	*memberlist.NetTransport
	incoming    incomingBytes
	connections chan net.Conn
	ended       chan struct{}
	forwarding  sync.WaitGroup
}

func newTransport(addr string, port int, logger *log.Logger) (*transport, error) {
	cfg := &memberlist.NetTransportConfig{BindAddrs: []string{addr}, BindPort: port, Logger: logger}
	under, err := memberlist.NewNetTransport(cfg)
	for i := 1; err != nil && port == 0 && i < bindTries; i++ {
		under, err = memberlist.NewNetTransport(cfg)
	}
	if err != nil && strings.HasSuffix(err.Error(), syscall.EADDRINUSE.Error()) { // memberlist keeps only the text
		return nil, syscall.EADDRINUSE
	}
	if err != nil {
		return nil, err
	}
	t := &transport{
		NetTransport: under, incoming: incomingBytes{limit: maxIncoming}, connections: make(chan net.Conn), ended: make(chan struct{}),
	}
	t.forwarding.Go(func() {
		for {
			select {
			case conn := <-under.StreamCh():
				t.connections <- t.incoming.add(conn)
			case <-t.ended:
				return
			}
		}
	})
	return t, nil
}

// StreamCh implements memberlist.Transport.
func (t *transport) StreamCh() <-chan net.Conn { return t.connections }

// Shutdown implements memberlist.Transport. memberlist receives connections until Shutdown returns.
func (t *transport) Shutdown() error {
	err := t.NetTransport.Shutdown()
	close(t.ended)
	t.forwarding.Wait()
	return err
}

// incomingBytes counts what the open connections have sent. If the total exceeds the limit, the connection that has
// sent the most is closed.
type incomingBytes struct {
	limit int

	mu   sync.Mutex
	sum  int
	sent map[*countedConn]int
}

// countedConn is a connection whose bytes are counted.
type countedConn struct {
	net.Conn
	in *incomingBytes
}

func (b *incomingBytes) add(conn net.Conn) *countedConn {
	c := &countedConn{conn, b}
	b.mu.Lock()
	if b.sent == nil {
		b.sent = map[*countedConn]int{}
	}
	b.sent[c] = 0
	b.mu.Unlock()
	b.count(c, connectionBytes)
	return c
}

func (b *incomingBytes) count(c *countedConn, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, open := b.sent[c]; !open {
		return
	}
	b.sent[c] += n
	b.sum += n
	for b.sum > b.limit {
		most := c
		for other, n := range b.sent {
			if n > b.sent[most] {
				most = other
			}
		}
		b.removeLocked(most)
		_ = most.Conn.Close() // memberlist logs the error of its next read
	}
}

// removeLocked removes a connection, unless it was removed before. b.mu is held.
func (b *incomingBytes) removeLocked(c *countedConn) {
	b.sum -= b.sent[c]
	delete(b.sent, c)
}

// Read implements net.Conn.
func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.in.count(c, n)
	return n, err
}

// Close implements net.Conn.
func (c *countedConn) Close() error {
	c.in.mu.Lock()
	c.in.removeLocked(c)
	c.in.mu.Unlock()
	return c.Conn.Close()
}

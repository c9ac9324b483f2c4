package swarm

import (
	"net"
	"slices"
	"sync"
)

// connections limits the number of open connections. No client can use up all of them: if there are too many, the address
// with the most connections loses one.
type connections struct {
	limit     int // for all addresses
	hostLimit int // for one address
	// longLived means that an address loses its newest connection. Otherwise the address loses its oldest connection,
	// which has probably stalled.
	longLived bool

	mu     sync.Mutex
	conns  []net.Conn     // the oldest first
	counts map[string]int // by address
}

// add adds a connection. The caller calls remove when the connection is closed, or no longer counts. If ok is
// false, there is no room for this connection, and the caller closes it.
func (c *connections) add(conn net.Conn) (remove func(), ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[string]int{}
	}
	address := remoteHost(conn)
	c.conns = append(c.conns, conn)
	c.counts[address]++
	var lost net.Conn
	switch {
	case c.counts[address] > c.hostLimit:
		lost = c.forgetOne(address)
	case len(c.conns) > c.limit:
		most := address
		for other, n := range c.counts {
			if n > c.counts[most] {
				most = other
			}
		}
		lost = c.forgetOne(most)
	}
	if lost != nil && lost != conn {
		go lost.Close() // a TLS connection sends a last message, which can block
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.forget(conn)
	}, lost != conn
}

// forgetOne removes a connection from an address, and returns it. The caller holds c.mu.
func (c *connections) forgetOne(address string) net.Conn {
	var all []net.Conn
	for _, conn := range c.conns {
		if remoteHost(conn) == address {
			all = append(all, conn)
		}
	}
	lost := all[0]
	if c.longLived {
		lost = all[len(all)-1]
	}
	c.forget(lost)
	return lost
}

// forget removes a connection from the counts, if it is there. The caller holds c.mu.
func (c *connections) forget(conn net.Conn) {
	i := slices.Index(c.conns, conn)
	if i < 0 {
		return
	}
	c.conns = slices.Delete(c.conns, i, i+1)
	address := remoteHost(conn)
	c.counts[address]--
	if c.counts[address] == 0 {
		delete(c.counts, address)
	}
}

func remoteHost(conn net.Conn) string { return hostOf(conn.RemoteAddr().String()) }

package httpserver

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

// perAddress is the maximum number of connections of an address, as a multiple of Config.PerCaller. It is higher than that
// of a certificate, because many callers can share an address.
const perAddress = 4

// connections counts the connections of each caller, and closes idle ones when there are too many.
type connections struct {
	cfg Config

	mu       sync.Mutex
	all      map[net.Conn]*connection
	unknown  list.List // of net.Conn without a request so far, the oldest first
	byCaller map[string]*caller
}

// caller is a client, identified by its certificate, or by its address if it has no certificate.
type caller struct {
	name  string
	count int
	idle  list.List // of net.Conn between two requests, the longest idle first
}

type connection struct {
	caller  *caller       // nil before the first request
	waiting *list.Element // in connections.unknown or caller.idle; nil during a request
	refused bool          // the caller has too many connections
}

func newConnections(cfg Config) *connections {
	return &connections{cfg: cfg, all: map[net.Conn]*connection{}, byCaller: map[string]*caller{}}
}

// noteState is the ConnState of an http.Server.
func (c *connections) noteState(conn net.Conn, state http.ConnState) {
	var excess net.Conn // to close
	switch state {
	case http.StateNew:
		excess = c.add(conn)
	case http.StateActive:
		excess = c.noteRequest(conn)
	case http.StateIdle:
		c.noteIdle(conn)
	case http.StateHijacked, http.StateClosed:
		c.remove(conn)
	}
	if excess != nil {
		_ = withoutTLS(excess).Close() // closing the TLS connection could block, because it sends a message
	}
}

// add adds a new connection. If too many have sent no request yet, it returns the oldest of them.
func (c *connections) add(conn net.Conn) (excess net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all[conn] = &connection{waiting: c.unknown.PushBack(conn)}
	if c.unknown.Len() <= c.cfg.MaxWithoutRequest {
		return nil
	}
	return c.takeFirst(&c.unknown)
}

// takeFirst removes the first connection from a list.
func (c *connections) takeFirst(l *list.List) net.Conn {
	conn := l.Remove(l.Front()).(net.Conn)
	c.all[conn].waiting = nil
	return conn
}

// noteRequest records a request. The first request on a connection identifies its caller. If that caller has too many
// connections, noteRequest returns an idle one to close. If none is idle, the new connection is refused.
func (c *connections) noteRequest(conn net.Conn) (excess net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	held := c.all[conn]
	if held == nil {
		return nil
	}
	c.stopWaiting(held)
	if held.caller != nil {
		return nil
	}
	name, limit := c.callerOf(conn)
	if c.byCaller[name] == nil {
		c.byCaller[name] = &caller{name: name}
	}
	held.caller = c.byCaller[name]
	held.caller.count++
	switch {
	case held.caller.count <= limit:
		return nil
	case held.caller.idle.Len() > 0:
		return c.takeFirst(&held.caller.idle)
	}
	held.refused = true
	return nil
}

// noteIdle records that a connection waits for its next request.
func (c *connections) noteIdle(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if held := c.all[conn]; held != nil && held.caller != nil {
		held.waiting = held.caller.idle.PushBack(conn)
	}
}

// stopWaiting removes a connection from the list in which it waits. c.mu is held.
func (c *connections) stopWaiting(held *connection) {
	switch {
	case held.waiting == nil:
	case held.caller == nil:
		c.unknown.Remove(held.waiting)
	default:
		held.caller.idle.Remove(held.waiting)
	}
	held.waiting = nil
}

func (c *connections) remove(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	held := c.all[conn]
	if held == nil {
		return
	}
	c.stopWaiting(held)
	delete(c.all, conn)
	if held.caller == nil {
		return
	}
	if held.caller.count--; held.caller.count == 0 {
		delete(c.byCaller, held.caller.name)
	}
}

// connKey is the key of the connection in a request's context.
type connKey struct{}

// addToContext is the ConnContext of an http.Server.
func (c *connections) addToContext(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(tlsbatch.ConnContext(ctx, conn), connKey{}, conn)
}

// isRefused reports whether a request came on a refused connection. If so, name identifies the caller.
func (c *connections) isRefused(r *http.Request) (name string, refused bool) {
	conn, _ := r.Context().Value(connKey{}).(net.Conn)
	c.mu.Lock()
	defer c.mu.Unlock()
	if held := c.all[conn]; held != nil && held.refused {
		return held.caller.name, true
	}
	return "", false
}

// callerOf returns the name of a connection's caller, and how many connections the caller may have.
func (c *connections) callerOf(conn net.Conn) (name string, limit int) {
	if t, ok := conn.(*tls.Conn); ok {
		if chain := t.ConnectionState().PeerCertificates; len(chain) > 0 {
			if id, err := certs.Of(chain[0]); err == nil {
				return "the certificate of " + id.String(), c.cfg.PerCaller
			}
		}
	}
	host, _, err := net.SplitHostPort(conn.RemoteAddr().String())
	if err != nil {
		host = conn.RemoteAddr().String()
	}
	return "the address " + host, perAddress * c.cfg.PerCaller
}

// withoutTLS returns the connection below TLS.
func withoutTLS(conn net.Conn) net.Conn {
	if t, ok := conn.(*tls.Conn); ok {
		return t.NetConn()
	}
	return conn
}

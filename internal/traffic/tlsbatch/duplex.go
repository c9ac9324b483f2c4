package tlsbatch

import (
	"crypto/tls"
	"net"
	"sync"
)

// Duplex makes TLS connections that batch all their long writes. It is for nodes, where either end of a
// connection can send pieces. Its connections share maxBatches buffers.
type Duplex struct{ slots chan struct{} }

// NewDuplex returns a Duplex.
func NewDuplex() Duplex { return Duplex{make(chan struct{}, maxBatches)} }

// Client is like tls.Client.
func (d Duplex) Client(conn net.Conn, config *tls.Config) *Conn {
	below := d.wrap(conn)
	return &Conn{Conn: tls.Client(below, config), below: below}
}

// Listener is like tls.NewListener.
func (d Duplex) Listener(l net.Listener, config *tls.Config) net.Listener {
	return duplexListener{l, d, config}
}

func (d Duplex) wrap(conn net.Conn) *serverConn {
	return &serverConn{Conn: conn, slots: d.slots}
}

type duplexListener struct {
	net.Listener
	duplex Duplex
	config *tls.Config
}

// Accept implements net.Listener.
func (l duplexListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	below := l.duplex.wrap(conn)
	return &Conn{Conn: tls.Server(below, l.config), below: below}, nil
}

// Conn is a connection of a Duplex.
type Conn struct {
	*tls.Conn
	below   *serverConn
	writing sync.Mutex // a connection has one batch
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	if err := c.Handshake(); err != nil { //nolint:noctx // as in tls.Conn.Write; its messages must not wait in a batch
		return 0, err
	}
	c.writing.Lock()
	defer c.writing.Unlock()
	return writer{c.Conn, c.below}.Write(p)
}

// NetConn returns the connection that was dialled or accepted.
func (c *Conn) NetConn() net.Conn { return c.below.Conn }

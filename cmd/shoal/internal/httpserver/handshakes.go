package httpserver

import (
	"errors"
	"net"
	"runtime"
	"sync/atomic"
	"time"
)

// queueTime is how long a connection may wait for its handshake. The rest of headerTime is enough
// to finish it.
const queueTime = headerTime / 2

var errBusy = errors.New("too many clients connect at once: the server may need more CPU")

// QueueHandshakes lets half of the CPUs compute TLS handshakes, and ends the connections that wait
// too long. Thousands of handshakes that share the CPUs all finish too late, and so do the requests
// beside them. Their clients then connect again, and the server never recovers.
//
// A connection has its turn only while the server computes, so a silent client delays nobody.
func QueueHandshakes(l net.Listener) net.Listener {
	return queueListener{l, make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))}
}

type queueListener struct {
	net.Listener
	turns chan struct{}
}

func (l queueListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &queuedConn{Conn: conn, turns: l.turns, deadline: time.Now().Add(queueTime)}, nil
}

// queuedConn has a turn from the end of a Read until its next call, up to the first Write.
type queuedConn struct {
	net.Conn
	turns             chan struct{}
	deadline          time.Time
	hasTurn, answered atomic.Bool
}

func (c *queuedConn) Read(p []byte) (int, error) {
	c.endTurn()
	n, err := c.Conn.Read(p)
	if err != nil || c.answered.Load() || n == len(p) { // a full buffer has only a part of the hello
		return n, err
	}
	select {
	case c.turns <- struct{}{}:
		c.hasTurn.Store(true)
		return n, nil
	case <-time.After(time.Until(c.deadline)):
		return 0, errBusy
	}
}

func (c *queuedConn) Write(p []byte) (int, error) {
	c.answered.Store(true)
	c.endTurn()
	return c.Conn.Write(p)
}

func (c *queuedConn) Close() error {
	c.endTurn()
	return c.Conn.Close()
}

func (c *queuedConn) endTurn() {
	if c.hasTurn.Swap(false) {
		<-c.turns
	}
}

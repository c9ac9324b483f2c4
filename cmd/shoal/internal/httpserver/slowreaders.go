package httpserver

import (
	"net"
	"sync"
	"time"
)

const (
	// maxWriteWait is how long a client may read nothing at all.
	maxWriteWait = 2 * time.Minute
	// minRate is how many bytes per second a client has to read on average. A slower client keeps resources in use: a
	// blob that it reads cannot be removed to make room for others.
	minRate = 16 << 10
	// deadlinePrecision is how much earlier than intended a write deadline may expire. A new deadline costs a system
	// timer, so not every write sets one.
	deadlinePrecision = 5 * time.Second
)

// limitedListener accepts connections that end if the client reads too slowly.
type limitedListener struct{ net.Listener }

// Accept implements net.Listener.
func (l limitedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &limitedConn{Conn: conn, credit: maxWriteWait}, nil
}

// limitedConn is a connection whose writes fail if the client stops reading, or is far too slow. A deadline for the
// whole answer would also end large answers and long polls. So only the time that writes spend waiting for the client
// is counted.
//
// Each connection has a credit of 2 minutes. Waiting reduces it. Each 16 KiB that the client reads adds a second, up
// to 2 minutes.
type limitedConn struct {
	net.Conn

	mu       sync.Mutex
	credit   time.Duration // how long writes may still wait
	deadline time.Time     // of the connection
	limit    time.Time     // set by SetWriteDeadline; zero means none
}

// Write implements net.Conn. There is one writer at a time.
func (c *limitedConn) Write(p []byte) (int, error) {
	begun := time.Now()
	if err := c.setDeadline(begun); err != nil {
		return 0, err
	}
	n, err := c.Conn.Write(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.credit = min(maxWriteWait, c.credit-time.Since(begun)+time.Duration(n)*time.Second/minRate)
	return n, err
}

// setDeadline sets the deadline of a write, unless the current one is nearly the same.
func (c *limitedConn) setDeadline(now time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	want := now.Add(c.credit)
	if !c.limit.IsZero() && c.limit.Before(want) {
		want = c.limit
	}
	if d := want.Sub(c.deadline); d >= 0 && d < deadlinePrecision {
		return nil
	}
	c.deadline = want
	return c.Conn.SetWriteDeadline(want)
}

// SetWriteDeadline implements net.Conn. Writes end at t, or earlier if the client is too slow.
func (c *limitedConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit, c.deadline = t, t
	return c.Conn.SetWriteDeadline(t)
}

// CloseWrite ends the answer, but lets the client read the rest of it. http.Server calls it after errors.
func (c *limitedConn) CloseWrite() error {
	if conn, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return nil
}

// SetDeadline implements net.Conn.
func (c *limitedConn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

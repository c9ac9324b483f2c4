// Package tlsbatch sends several TLS records with one system call. crypto/tls makes one for each record of 16 KiB, and
// each write also passes the TCP stack and wakes the receiver.
//
// Servers of blobs put its listener below TLS. The bytes on the wire are the same, and none waits for a
// later write.
package tlsbatch

import (
	"context"
	"io"
	"net"
	"sync"
)

const (
	// recordSize is the most plain text in a record (RFC 8446, section 5.1).
	recordSize = 16 << 10
	// batchSize is the most plain text in one system call.
	batchSize = 256 << 10
	// maxBatches limits the buffers of a listener to 17 MiB. A client that does not read keeps one in use. Without a
	// buffer, records are sent one by one.
	maxBatches = 64
)

// batch also has room for the records' headers and tags, and for the header of an HTTP answer.
type batch [batchSize + recordSize/2]byte

var batches = sync.Pool{New: func() any { return new(batch) }}

// NewListener returns a listener for tls.NewListener, on whose connections Writer works.
func NewListener(l net.Listener) net.Listener {
	return listener{l, make(chan struct{}, maxBatches)}
}

type listener struct {
	net.Listener
	slots chan struct{} // one for each batch in use
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &serverConn{Conn: conn, slots: l.slots}, nil
}

// serverConn collects the records of a write that was announced with expect.
type serverConn struct {
	net.Conn
	slots chan struct{}

	mu             sync.Mutex // TLS also writes alerts, from other goroutines
	batch          *batch     // nil while records are sent one by one
	used, expected int        // bytes
	err            error      // records were lost, so no later one may be sent
}

// expect begins a batch for n bytes of plain text, if a buffer is free.
func (c *serverConn) expect(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case c.slots <- struct{}{}:
		c.batch, c.used, c.expected = batches.Get().(*batch), 0, n
	default:
	}
}

// Write implements net.Conn. The last record sends the batch, so that the wait for the client happens within
// tls.Conn.Write. Only then does tls.Conn.Close interrupt it.
func (c *serverConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.batch == nil || len(p) > len(c.batch)-c.used {
		if err := c.flushLocked(); err != nil {
			return 0, err
		}
		return c.Conn.Write(p)
	}
	c.used += copy(c.batch[c.used:], p)
	if c.used < c.expected {
		return len(p), nil
	}
	return len(p), c.flushLocked()
}

// flush sends the batch and ends it, if there is one.
func (c *serverConn) flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.flushLocked()
}

func (c *serverConn) flushLocked() error {
	if c.batch == nil {
		return c.err
	}
	if c.err == nil && c.used > 0 {
		_, c.err = c.Conn.Write(c.batch[:c.used])
	}
	batches.Put(c.batch)
	c.batch = nil
	<-c.slots
	return c.err
}

type connKey struct{}

// ConnContext is for http.Server.ConnContext, with HTTP/1. It finds the connection of NewListener below all
// connections that have a method NetConn, as tls.Conn has.
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	for {
		switch c := conn.(type) {
		case *serverConn:
			return context.WithValue(ctx, connKey{}, c)
		case interface{ NetConn() net.Conn }:
			conn = c.NetConn()
		default:
			return ctx
		}
	}
}

// Writer returns a writer for the body w of an answer, whose long writes need few system calls. ctx is the context of
// the request. If ConnContext has found no connection for it, the result is w.
func Writer(ctx context.Context, w io.Writer) io.Writer {
	if conn, ok := ctx.Value(connKey{}).(*serverConn); ok {
		return writer{w, conn}
	}
	return w
}

// Copy is io.Copy for a result of Writer. It reads a whole batch at a time.
func Copy(w io.Writer, r io.Reader) (int64, error) {
	buf := batches.Get().(*batch)
	defer batches.Put(buf)
	// The struct hides the ReadFrom method of an answer, which would not use buf.
	return io.CopyBuffer(struct{ io.Writer }{w}, r, buf[:batchSize])
}

// Abort closes the connection of a request, whatever its handler is waiting for. It does nothing if ConnContext has
// found no connection for ctx.
func Abort(ctx context.Context) {
	if conn, ok := ctx.Value(connKey{}).(*serverConn); ok {
		_ = conn.Close() // the client may have closed it
	}
}

type writer struct {
	body io.Writer
	conn *serverConn
}

// Write implements io.Writer.
func (w writer) Write(p []byte) (written int, err error) {
	if len(p) <= recordSize {
		return w.body.Write(p)
	}
	for written < len(p) {
		part := p[written:min(len(p), written+batchSize)]
		w.conn.expect(len(part))
		_, err := w.body.Write(part)
		if flushErr := w.conn.flush(); err == nil {
			err = flushErr
		}
		if err != nil {
			return written, err
		}
		written += len(part)
	}
	return written, nil
}

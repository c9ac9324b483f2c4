package registry

import (
	"context"
	"crypto/tls"
	"net"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

// ticketTime is how long after a request bytes may still be the session tickets of TLS, and not the answer.
const ticketTime = 5 * time.Second

// mirrorConn is a connection to a mirror, below TLS. A mirror may wait for its upstream for minutes before it answers.
// Above TLS, a header that trickles looks the same, because no byte of a record is seen before its last one.
type mirrorConn struct {
	net.Conn
	awaited atomic.Pointer[awaitedAnswer]
}

type awaitedAnswer struct {
	asked time.Time
	begun func()
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

func dialMirror(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &mirrorConn{Conn: conn}, nil
	}
}

// Read implements io.Reader.
func (c *mirrorConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if a := c.awaited.Load(); a != nil && n > 0 && time.Since(a.asked) > ticketTime && c.awaited.CompareAndSwap(a, nil) {
		a.begun()
	}
	return n, err
}

// onLateHeader returns a context for a request to a mirror. begun is called once if bytes arrive after ticketTime, and
// before the caller has called answered.
func onLateHeader(ctx context.Context, begun func()) (_ context.Context, answered func()) {
	var forget func()
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		conn := got.Conn
		if encrypted, ok := conn.(*tls.Conn); ok {
			conn = encrypted.NetConn()
		}
		if c, ok := conn.(*mirrorConn); ok {
			a := &awaitedAnswer{time.Now(), begun}
			c.awaited.Store(a)
			forget = func() { c.awaited.CompareAndSwap(a, nil) }
		}
	}})
	return ctx, func() {
		if forget != nil {
			forget()
		}
	}
}

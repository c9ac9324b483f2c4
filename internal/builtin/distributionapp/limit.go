package distributionapp

import (
	"context"
	"net"

	"golang.org/x/time/rate"
)

// burst is how many bytes a connection sends at a time. It is small, so that connections share the uplink as they would
// share a real link.
const burst = 16 << 10

// newLimiter returns a limiter for perSecond bytes per second. Its burst covers at least 10 ms of traffic, because
// timers fire late. With only 16 KiB, a fast uplink would lose a fifth of its rate.
func newLimiter(perSecond int64) *rate.Limiter {
	return rate.NewLimiter(rate.Limit(perSecond), int(max(burst, perSecond/100)))
}

// limitedListener limits what all its connections send together.
type limitedListener struct {
	net.Listener
	ctx     context.Context // ends waiting for the limiter: Write takes no context
	limiter *rate.Limiter
}

// Accept implements net.Listener.
func (l *limitedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &limitedConn{conn, l}, nil
}

// limitedConn limits the writes of a connection. It has no ReadFrom, because sendfile would ignore the limit.
type limitedConn struct {
	net.Conn
	listener *limitedListener
}

// Write implements net.Conn.
func (c *limitedConn) Write(p []byte) (int, error) {
	done := 0
	for done < len(p) {
		n := min(burst, len(p)-done)
		if err := c.listener.limiter.WaitN(c.listener.ctx, n); err != nil {
			return done, err
		}
		n, err := c.Conn.Write(p[done : done+n])
		done += n
		if err != nil {
			return done, err
		}
	}
	return done, nil
}

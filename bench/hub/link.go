package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"golang.org/x/time/rate"
)

// link limits and delays the source. The zero value does neither. It does not imitate TCP's windows.
type link struct {
	mbit float64
	each bool // the limit is for each connection, and not for all together
}

const roundTrip = 30 * time.Millisecond

func (l link) String() string {
	switch {
	case l.mbit == 0:
		return "no limit"
	case l.each:
		return fmt.Sprintf("%g Mbit/s for each connection, and a round trip of %s", l.mbit, roundTrip)
	}
	return fmt.Sprintf("%g Mbit/s in all, and a round trip of %s", l.mbit, roundTrip)
}

// limiter saves up 20 ms, so that a late timer costs none of the rate.
func (l link) limiter() *rate.Limiter {
	bytes := l.mbit * 1e6 / 8
	return rate.NewLimiter(rate.Limit(bytes), int(bytes/50))
}

// listener accepts connections over a link.
type listener struct {
	net.Listener
	link   link
	shared *rate.Limiter
}

func (l listener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	if err != nil || l.link.mbit == 0 {
		return socket, err
	}
	near, far := net.Pipe()
	go delay(far, socket)
	if l.link.each {
		return conn{near, socket, l.link.limiter()}, nil
	}
	return conn{near, socket, l.shared}, nil
}

// conn reads from the end of a delay, and writes to the socket at a limited rate.
type conn struct {
	net.Conn
	socket net.Conn
	limit  *rate.Limiter
}

// Write gets one record of TLS, which is less than the limiter saves up.
func (c conn) Write(p []byte) (int, error) {
	if err := c.limit.WaitN(context.Background(), len(p)); err != nil {
		return 0, err
	}
	return c.socket.Write(p)
}

func (c conn) Close() error {
	c.Conn.Close()
	return c.socket.Close()
}

// delay passes bytes on a round trip later, until from ends. The first ones also wait for TCP's handshake.
func delay(to, from net.Conn) {
	type packet struct {
		data []byte
		due  time.Time
	}
	line := make(chan packet, 1024)
	go func() {
		defer close(line)
		for wait := 2 * roundTrip; ; wait = roundTrip {
			data := make([]byte, 4096)
			n, err := from.Read(data)
			line <- packet{data[:n], time.Now().Add(wait)}
			if err != nil {
				return
			}
		}
	}()
	defer to.Close()
	for p := range line {
		time.Sleep(time.Until(p.due))
		_, _ = to.Write(p.data) // fails if the server has hung up, which also ends from
	}
}

package httpserver

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestHandshakesTakeTurns(t *testing.T) {
	for name, c := range map[string]struct {
		then func(first net.Conn)
		want error
	}{
		"the first one computes":     {func(net.Conn) {}, errBusy},
		"it waits for its client":    {func(c net.Conn) { _, _ = c.Read(make([]byte, 9)) }, nil},
		"its client reads no answer": {func(c net.Conn) { _, _ = c.Write([]byte("answer")) }, nil},
		"it fails":                   {func(c net.Conn) { c.Close() }, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			turns := make(chan struct{}, 1)
			hello := func() (net.Conn, error) {
				client, server := net.Pipe()
				t.Cleanup(func() { client.Close() })
				go func() { _, _ = client.Write([]byte("hello")) }()
				conn := &queuedConn{Conn: server, turns: turns, deadline: time.Now().Add(queueTime)}
				_, err := conn.Read(make([]byte, 9))
				return conn, err
			}
			first, firstErr := hello()
			go c.then(first)
			if _, err := hello(); firstErr != nil || !errors.Is(err, c.want) {
				t.Errorf("%s: %v and %v, want %v for the second", name, firstErr, err, c.want)
			}
		})
	}
}

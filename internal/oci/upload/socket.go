package upload

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// A registry takes a blob over one connection, so that connection has to fill the link alone.

const (
	// Buffers and loss set the pace only from a round trip of longLink on.
	longLink = 10 * time.Millisecond
	// adviceAfter is how long a connection has to send before its figures count.
	adviceAfter = 5 * time.Second
)

// sockets tunes the connections of an Uploader, and says once what limits them.
type sockets struct {
	log     *slog.Logger
	noBBR   bool
	refused atomic.Bool // the kernel does not give BBR
	said    sync.Map    // of advice
}

// socketStats is what the kernel has counted for a connection.
type socketStats struct {
	roundTrip time.Duration // the shortest one
	// busy is how long it had bytes to send. The other two are parts of that time.
	busy, ownBufferFull, otherBufferFull time.Duration
	sent, repeated                       int64 // bytes
}

const (
	ownBufferAdvice = "the socket's send buffer sets the pace of an upload: " +
		"raise the last number of the sysctl net.ipv4.tcp_wmem, or in a cluster the chart's value hub.sendBuffer"
	otherBufferAdvice = "the registry's receive buffer or its storage sets the pace of an upload: " +
		"raise the last number of the sysctl net.ipv4.tcp_rmem there, or use more and smaller files"
	lossAdvice = "lost packets set the pace of an upload, and the kernel does not allow BBR: " +
		"load its module tcp_bbr, and add bbr to the sysctl net.ipv4.tcp_allowed_congestion_control"
)

// advice returns what limits a connection, or "".
func (s socketStats) advice(lacksBBR bool) string {
	switch {
	case s.roundTrip < longLink || s.busy < adviceAfter:
		return ""
	case s.ownBufferFull > s.busy/4:
		return ownBufferAdvice
	case s.otherBufferFull > s.busy/2:
		return otherBufferAdvice
	case lacksBBR && s.repeated > s.sent/1000:
		return lossAdvice
	}
	return ""
}

// wire follows the bytes of one request into its socket.
type wire struct {
	body   *body
	socket atomic.Pointer[syscall.RawConn] // nil until there is a connection, and if it is not TCP
}

// attach returns the context for the request of w.
func (s *sockets) attach(ctx context.Context, w *wire) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		socket, ok := socketOf(got.Conn)
		if !ok {
			return
		}
		w.socket.Store(&socket)
		if s.noBBR {
			return
		}
		// A route's algorithm would override one that is set before the socket connects.
		if err := useBBR(socket); err != nil && !s.refused.Swap(true) {
			s.log.Debug("uploads cannot use BBR", "error", err)
		}
	}})
}

func socketOf(conn net.Conn) (_ syscall.RawConn, ok bool) {
	switch conn := conn.(type) {
	case *tls.Conn:
		return socketOf(conn.NetConn())
	case *net.TCPConn:
		socket, err := conn.SyscallConn()
		return socket, err == nil
	}
	return nil, false
}

// advise logs what limits the connection of w, unless that was said before.
func (s *sockets) advise(w *wire, location string) {
	socket := w.socket.Load()
	if socket == nil {
		return
	}
	stats := statsOf(*socket)
	advice := stats.advice(s.refused.Load())
	if advice == "" {
		return
	}
	if _, said := s.said.LoadOrStore(advice, true); !said {
		_, address, _ := strings.Cut(location, "://")
		host, _, _ := strings.Cut(address, "/")
		s.log.Warn(advice, "registry", host, "roundTrip", stats.roundTrip.Round(time.Millisecond),
			"rate", fmt.Sprintf("%.1f MB/s", float64(stats.sent)/1e6/stats.busy.Seconds()))
	}
}

// delivered returns the offset in the blob up to which the registry's host has the bytes.
func (w *wire) delivered() int64 {
	taken := w.body.taken.Load()
	if socket := w.socket.Load(); socket != nil {
		return taken - queuedBytes(*socket)
	}
	return taken
}

package swarm

import (
	"io"
	"net"
	"syscall"
)

// This file lets a fast node sleep until much of a range has arrived. A link delivers a range in small bursts, and
// waking a thread for each of them costs about as much as decrypting it.

const (
	// wakeBytes is how much has to arrive before the reader wakes up.
	wakeBytes = 128 << 10
	// readAhead is more than TLS and HTTP take from a socket before it is asked for.
	readAhead = 128 << 10
)

// patientBody is the body of an answer whose socket reports data only when it has wakeBytes. That ends before the last
// bytes, which would never be reported.
type patientBody struct {
	io.ReadCloser
	socket syscall.RawConn // nil once it reports all data again
	left   int64
}

// wakeRarely returns a patientBody for a body of `length` bytes that arrives on conn, if it is long enough.
func wakeRarely(body io.ReadCloser, length int64, conn net.Conn) io.ReadCloser {
	socket := socketOf(conn)
	if socket == nil || length < 2*(wakeBytes+readAhead) {
		return body
	}
	_ = socket.Control(func(fd uintptr) { setWakeBytes(fd, wakeBytes) }) // without it, reading only costs more
	return &patientBody{ReadCloser: body, socket: socket, left: length}
}

// Read implements io.Reader.
func (b *patientBody) Read(p []byte) (int, error) {
	if b.socket != nil && b.left <= wakeBytes+readAhead {
		_ = b.socket.Control(func(fd uintptr) { setWakeBytes(fd, 1) }) // fails only if the socket is closed
		b.socket = nil
	}
	if b.socket != nil { // the last byte returns the connection to its pool, so no read may reach it from here
		p = p[:min(int64(len(p)), b.left-readAhead)]
	}
	n, err := b.ReadCloser.Read(p)
	b.left -= int64(n)
	return n, err
}

// socketOf returns the socket below all layers of a connection, or nil.
func socketOf(conn net.Conn) syscall.RawConn {
	for {
		switch c := conn.(type) {
		case syscall.Conn:
			socket, _ := c.SyscallConn()
			return socket
		case interface{ NetConn() net.Conn }:
			conn = c.NetConn()
		default:
			return nil
		}
	}
}

package reach

import (
	"errors"
	"syscall"
)

// limitSegments is a net.Dialer.Control. The limit is announced to the other side, so it holds in both directions.
func limitSegments(_, _ string, conn syscall.RawConn) error {
	var refused error
	err := conn.Control(func(fd uintptr) {
		refused = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, smallSegment)
	})
	return errors.Join(err, refused)
}

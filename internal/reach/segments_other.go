//go:build !linux

package reach

import (
	"errors"
	"fmt"
	"syscall"
)

// limitSegments is not needed here, because peers run only on Linux.
func limitSegments(_, _ string, _ syscall.RawConn) error {
	return fmt.Errorf("segments of %d bytes: %w", smallSegment, errors.ErrUnsupported)
}

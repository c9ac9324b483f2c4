//go:build !linux

package upload

import (
	"errors"
	"syscall"
)

func useBBR(syscall.RawConn) error        { return errors.ErrUnsupported }
func queuedBytes(syscall.RawConn) int64   { return 0 }
func statsOf(syscall.RawConn) socketStats { return socketStats{} }

// Package cachedisk lets the mirror work while its disk fails. Packages mirror and fill tell it about errors, and ask it
// whether to use the disk. The disk counts as failed from any error until it has worked again for a minute.
package cachedisk

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/mirror/upstreams"
)

// quietTime is how long a disk has to be without errors. A small test file says little about a disk that has just lost
// a blob, and each new try costs the nodes a broken request.
const quietTime = time.Minute

// Error says that the mirror's disk fails, and what to do.
type Error struct {
	mirror, dir, cause string
}

// Error implements error.
func (e *Error) Error() string {
	return fmt.Sprintf("%s cannot use its disk (%s: %s), so it passes blobs on without storing them: "+
		"check the disk, or give the mirror another one by deleting its Pod and, if it has one, its claim",
		strings.TrimSpace("the region's mirror "+e.mirror), e.dir, e.cause)
}

// Health knows whether the disk fails. The zero value is usable, and it is safe for concurrent use.
type Health struct {
	// Mirror and Dir name the mirror and its folder in errors.
	Mirror, Dir string

	mu      sync.Mutex
	failure error // an *Error, or nil
	last    time.Time
}

// Err returns an *Error if the disk fails, and otherwise nil.
func (h *Health) Err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failure
}

// Fail records that the disk has failed, and returns an *Error.
func (h *Health) Fail(cause error) error {
	if errno, ok := errors.AsType[syscall.Errno](cause); ok { // with its path, each file would be a new problem
		cause = errno
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.failure, h.last = &Error{h.Mirror, h.Dir, cause.Error()}, time.Now()
	return h.failure
}

// Note is Fail if the disk has caused err. It returns other errors as they are.
func (h *Health) Note(err error) error {
	if !isOfDisk(err) {
		return err
	}
	return h.Fail(err)
}

// IsFailure reports whether err is an *Error.
func IsFailure(err error) bool {
	_, is := errors.AsType[*Error](err)
	return is
}

// isOfDisk is false for errors of the network, and for a lack of room, memory or file descriptors.
func isOfDisk(err error) bool {
	errno, isOfSystem := errors.AsType[syscall.Errno](err)
	_, isOfNetwork := errors.AsType[*net.OpError](err)
	_, isOfUpstream := errors.AsType[*upstreams.UpstreamError](err)
	isLack := slices.Contains([]syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE}, errno)
	return isOfSystem && !isOfNetwork && !isOfUpstream && !isLack
}

// Check calls try if the disk has failed, and ends the failure if try succeeds and quietTime has passed.
func (h *Health) Check(now time.Time, try func() error) {
	if h.Err() == nil { // an idle mirror writes nothing
		return
	}
	if err := try(); err != nil {
		_ = h.Fail(err) // Err has it
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if now.Sub(h.last) >= quietTime {
		h.failure = nil
	}
}

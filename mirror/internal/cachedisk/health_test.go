package cachedisk

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/mirror/upstreams"
)

func TestNote(t *testing.T) {
	ofFile := func(errno syscall.Errno) error { return &fs.PathError{Op: "open", Path: "/cache/a", Err: errno} }
	for name, c := range map[string]struct {
		err      error
		isOfDisk bool
	}{
		"read-only":            {ofFile(syscall.EROFS), true},
		"no folder":            {ofFile(syscall.ENOENT), true},
		"a damaged structure":  {errors.Join(errors.New("blob"), ofFile(syscall.EIO)), true},
		"no error":             {nil, false},
		"full":                 {ofFile(syscall.ENOSPC), false},
		"too many files":       {ofFile(syscall.EMFILE), false},
		"a client has left":    {context.Canceled, false},
		"the network":          {&net.OpError{Op: "read", Err: syscall.ECONNRESET}, false},
		"a registry's secrets": {&upstreams.UpstreamError{Err: ofFile(syscall.ENOENT)}, false},
	} {
		var h Health
		if got := h.Note(c.err); IsFailure(got) != c.isOfDisk || (h.Err() != nil) != c.isOfDisk {
			t.Errorf("%s: %v, and the disk has %v", name, got, h.Err())
		}
	}
}

// TestCheck: a failure ends only after a test of the disk, and a time without errors.
func TestCheck(t *testing.T) {
	var h Health
	works, later := func() error { return nil }, time.Now().Add(time.Hour)
	h.Check(later, func() error { return syscall.EIO })
	if err := h.Err(); err != nil {
		t.Errorf("a disk without errors was tested: %v", err)
	}
	_ = h.Fail(syscall.EIO)
	if h.Check(later, func() error { return syscall.EROFS }); h.Err() == nil || !strings.Contains(h.Err().Error(), "read-only") {
		t.Errorf("after a failed test: %v", h.Err())
	}
	if h.Check(time.Time{}, works); h.Err() == nil {
		t.Error("the failure has ended at once")
	}
	if h.Check(later, works); h.Err() != nil {
		t.Errorf("later: %v", h.Err())
	}
}

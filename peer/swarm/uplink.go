package swarm

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// This file keeps crowded neighbours from overloading the node's uplink. Its own requests and acknowledgements wait in the
// same queue, so its download would fall to less than half of the link's rate.

// errBusy means that a neighbour has declined a range, as the request allowed.
var errBusy = errors.New("the neighbour is busy")

// unsentBytes is how much of a counted range may wait in the kernel. A socket's buffer would take a whole piece, and the
// range would seem to be sent before it has used the link.
const unsentBytes = 64 << 10

// uplink counts the ranges that the node is sending, and could have declined. The zero value is usable.
type uplink struct {
	mu    sync.Mutex
	began []time.Time
	rate  ranges.Meter
}

// admit begins a range of n bytes, unless the node is sending `busy` others. A fast link takes more: as many as it sends
// in windowTime. Ranges stop counting after a second for each block, because their receivers may be waiting for a disk.
func (u *uplink) admit(busy int, n int64, now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.began = slices.DeleteFunc(u.began, func(t time.Time) bool { return now.Sub(t) > slowRangeTime(n) })
	if len(u.began) >= min(max(busy, int(u.rate.Within(windowTime, now)/n)), maxExports) {
		return false
	}
	u.began = append(u.began, now)
	return true
}

// end records the end of a range of n bytes.
func (u *uplink) end(began time.Time, n int64, now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if i := slices.Index(u.began, began); i >= 0 {
		u.began = slices.Delete(u.began, i, i+1)
	}
	u.rate.Add(n, now)
}

// slowRangeTime returns how long n bytes may take on a slow link: a second for each block.
func slowRangeTime(n int64) time.Duration {
	return max(time.Duration(n/BlockSize)*time.Second, SilentAfter)
}

type socketKey struct{}

// withSocket is for the ConnContext of the server for ranges.
func withSocket(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, socketKey{}, socketOf(conn))
}

// limitUnsent makes writes on the connection of a request wait while n bytes are unsent. 0 removes the limit. Without the
// limit, the node only declines fewer ranges, so errors are ignored.
func limitUnsent(ctx context.Context, n int) {
	if socket, ok := ctx.Value(socketKey{}).(syscall.RawConn); ok {
		_ = socket.Control(func(fd uintptr) { setUnsentLimit(fd, n) })
	}
}

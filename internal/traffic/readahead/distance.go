package readahead

import (
	"sync/atomic"
	"time"
)

const (
	// farAnswer is how long the quickest answer of a far server takes at least. Within a region, it takes a few
	// milliseconds. At 20 ms, a connection that loses 1 % of its packets carries only 7 Mbit/s.
	farAnswer = 20 * time.Millisecond
	// FarStreams is Limits.Far for downloads. On a long link, a trial takes seconds, and a little
	// loss leaves one connection a small part of the link.
	FarStreams = 16
)

// Distance is the time of a server's quickest answer. Slower ones have waited for a handshake, a
// queue or a disk. The zero value is usable, also by several goroutines.
type Distance struct{ quickest atomic.Int64 }

// Note records the time of an answer. It ignores 0, which Time returns before the first one.
func (d *Distance) Note(took time.Duration) {
	for took > 0 {
		old := d.quickest.Load()
		isQuicker := old == 0 || int64(took) < old
		if !isQuicker || d.quickest.CompareAndSwap(old, int64(took)) {
			return
		}
	}
}

// Time returns the time of the quickest answer.
func (d *Distance) Time() time.Duration { return time.Duration(d.quickest.Load()) }

// IsFar reports whether the server is behind a long link.
func (d *Distance) IsFar() bool { return d.Time() >= farAnswer }

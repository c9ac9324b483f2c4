package fill

import (
	"runtime"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// The sha256 of a blob takes over a quarter of the mirror's CPU time. Nodes that read ranges do not need it, because they
// verify each piece. So a mirror that is busy with such nodes computes it after they have their bytes.

const (
	// busyRate is the rate for each CPU from which the mirror is busy, in bytes per second that it receives and sends
	// together. A mirror with more CPUs to spare hashes at once, while the bytes are certainly in memory.
	busyRate = 64 << 20
	// maxPostponed is how long the mirror postpones, from the last moment without an unverified blob. In a longer
	// delivery, the bytes would leave the page cache, and all of them would be read from the disk again.
	maxPostponed = 30 * time.Second
)

// load measures how much the mirror has to do.
type load struct {
	mu         sync.Mutex
	moved      ranges.Meter
	unverified int64     // size of the stored blobs whose fills are running
	crowded    bool      // the disk has less room than that
	since      time.Time // when unverified was last 0
}

func (l *load) noteMoved(n int, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.moved.Add(int64(n), now)
}

// addUnverified records that a fill of size bytes begins, or ends if size is negative. room is what the disk has left.
func (l *load) addUnverified(size, room int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unverified == 0 {
		l.since = time.Now()
	}
	l.unverified += size
	l.crowded = room < l.unverified
}

// allowsPostponing reports whether the mirror is busy, and has room. A blob is not idle before it is verified, so it
// could not be evicted for the next one.
func (l *load) allowsPostponing(cpus int, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.crowded && now.Sub(l.since) < maxPostponed && l.moved.Within(time.Second, now) >= busyRate*int64(cpus)
}

// postponeDigest lets the sha256 of a stored blob wait while that helps its readers, until end is called.
func (c *Cache) postponeDigest(f *fill) (end func()) {
	up, err := c.cfg.Upstreams.Find(f.repo.Upstream)
	if err != nil || !c.isConfirmed(up, f.repo.Upstream, f.key.Digest) {
		f.digestAwaited.Store(true) // no node uses the blob before ConfirmBlob
	}
	count := func(size int64) {
		room, _ := c.store.Headroom() // after an error there is none
		c.load.addUnverified(size, room)
	}
	count(f.size)
	f.blob.PostponeDigest(func() bool { return c.isDigestPostponed(f) })
	return func() {
		f.digestAwaited.Store(true) // later checks of the copy do not wait
		count(-f.size)
	}
}

func (c *Cache) isDigestPostponed(f *fill) bool {
	if f.digestAwaited.Load() || !f.readInParts.Load() {
		return false
	}
	return c.load.allowsPostponing(runtime.GOMAXPROCS(0), time.Now())
}

// hurryDigest ends the postponement of a blob's sha256.
func (c *Cache) hurryDigest(key store.Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.fills[key]; f != nil {
		f.digestAwaited.Store(true)
	}
}

// Package pace decides when a connection is given up because it sends nothing, or far less than a new one would. The
// clients of registries, mirrors, model hubs, buckets and other nodes all use it. ADR 24 explains the numbers.
//
//	Link      what the connections to one server usually deliver
//	Transfer  one piece of content, over as many connections as it takes
//	Watch     one request of a Transfer
//
// A Watch ends its request with ErrStalled or ErrSlow. ErrStalled is a failure like a broken connection. After ErrSlow,
// the caller requests the rest at once, and counts no try: the rule backs off, so that a slow link still finishes.
package pace

import (
	"cmp"
	"sync"
	"time"
)

const (
	// farSlower is the factor between the usual rate and a slow one. Connections that share a link differ by less.
	farSlower = 8
	// defaultFloor is the rate in bytes per second below which a new connection is worth a try, even if none has been
	// faster yet. A gigabyte takes more than two hours at this rate.
	defaultFloor = 128 << 10
	// windowsPerSilence gives the time over which a rate is judged: 10 s if a server may be silent for 30 s.
	windowsPerSilence = 3
	// maxDoublings limits that time to 320 s if a replacement loses nothing.
	maxDoublings = 5
	// restartFactor limits what is risked if a replacement has to begin at the first byte: a quarter of the time that
	// the rest would take. It doubles with each replacement.
	restartFactor = 4
	// unknownRest is the least that is assumed to be left of content whose length is unknown, in bytes.
	unknownRest = 1 << 20
	// minSample is how many bytes a request must bring to say something about the link's rate.
	minSample = 256 << 10
)

var (
	// ErrStalled means that no byte has moved for too long.
	ErrStalled error = timeoutError("no byte came for a while")
	// ErrSlow means that a new connection is probably much faster.
	ErrSlow error = timeoutError("the connection is too slow")
)

// timeoutError is a net.Error, so that callers without a rule of their own treat it like any timeout.
type timeoutError string

func (e timeoutError) Error() string { return string(e) }
func (timeoutError) Timeout() bool   { return true }
func (timeoutError) Temporary() bool { return true }

// sample is what a connection has moved in some time.
type sample struct {
	bytes   int64
	waited  time.Duration // for the other side
	elapsed time.Duration // including the time that this side was busy
}

// possibleRate is the rate if this side were never busy. A connection is judged by it.
func (s sample) possibleRate() float64 { return perSecond(s.bytes, s.waited) }

// provenRate is the actual rate. Only that is expected of other connections: a slow reader finds its socket full, and
// never waits.
func (s sample) provenRate() float64 { return perSecond(s.bytes, s.elapsed) }

func perSecond(bytes int64, d time.Duration) float64 {
	return float64(bytes) / max(d, time.Microsecond).Seconds()
}

// position says how far a request has come.
type position struct {
	done int64 // bytes that a replacement has to move again, unless it resumes
	left int64 // bytes; negative if unknown
	// resumes means that a replacement certainly continues at the next byte.
	resumes bool
}

// secondsLeft returns how long the rest takes at a rate. Content of unknown length counts as at most half done.
func (p position) secondsLeft(rate float64) float64 {
	if p.left < 0 {
		return float64(max(p.done, unknownRest)) / rate
	}
	return float64(p.left) / rate
}

// Link remembers how fast the connections to a server are. The zero value is usable, also by several goroutines.
type Link struct {
	// Floor is the rate in bytes per second below which a connection is slow, whatever others deliver. 0 means 128 KiB/s.
	Floor float64

	mu        sync.Mutex
	usual     float64 // bytes per second; each sample has half of the weight
	doublings int     // of the window, for new transfers: replacements have been no faster
}

// addSample records a sample, and reports whether it is slow.
func (l *Link) addSample(s sample) (slow bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	slow = s.possibleRate() < max(cmp.Or(l.Floor, defaultFloor), l.usual/farSlower)
	l.usual = (l.usual + s.provenRate()) / 2
	if !slow {
		l.doublings = 0
	}
	return slow
}

// backOff makes the window of all transfers at least as long as that of one transfer, and returns the result.
func (l *Link) backOff(doublings int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.doublings = max(l.doublings, min(doublings, maxDoublings))
	return l.doublings
}

// Transfer remembers the replacements during the transfer of one piece of content. The zero value is usable.
type Transfer struct {
	// Size is the length of the content in bytes, for requests that do not tell it. It is unknown if it is not positive.
	Size int64

	mu        sync.Mutex
	doublings int     // of the window: one for each replacement
	peak      float64 // the best rate since the last replacement, in bytes per second
}

// window returns how long the next sample lasts. If a replacement may have to begin again, the window grows without a
// limit, so that one connection gets to the end.
func (t *Transfer) window(link *Link, first time.Duration, resumes bool) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if resumes {
		return first << max(min(t.doublings, maxDoublings), link.backOff(0))
	}
	return first << t.doublings
}

// restartLimit returns how many seconds the rest must need to justify a replacement. Example: 1 MB came at 100 kB/s,
// and the server ignores ranges. A new start costs 10 s, so the limit is 40 s. The caller holds t.mu.
func (t *Transfer) restartLimit(at position) float64 {
	if at.resumes {
		return 0
	}
	return float64(int64(restartFactor)<<t.doublings) * float64(at.done) / t.peak
}

// addSample records a sample, and reports whether the connection has to be replaced. first is the shortest window.
func (t *Transfer) addSample(link *Link, s sample, at position, first time.Duration) (replace bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.peak = max(t.peak, s.provenRate())
	if !link.addSample(s) {
		if at.resumes {
			t.doublings = 0
		}
		return false
	}
	if at.secondsLeft(s.possibleRate()) <= max(first.Seconds(), t.restartLimit(at)) {
		return false
	}
	if at.resumes {
		t.doublings = link.backOff(t.doublings)
	}
	t.doublings, t.peak = t.doublings+1, 0
	return true
}

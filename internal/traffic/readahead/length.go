package readahead

import "time"

const (
	// A range that arrives within quickRange spends much of that time on its request. One that takes longer than
	// slowRange delays the Tuner, because streams end only with their ranges.
	quickRange, slowRange = 40 * time.Millisecond, 160 * time.Millisecond
	// maxStretch is how many times File.RangeBytes a range has at most.
	maxStretch = 4
	// On a long link, a range should take between quickRoundTrips and slowRoundTrips. Slow connections
	// get short ranges, which leaves memory for the others to go on while one of them lags.
	quickRoundTrips, slowRoundTrips = 10, 30
	// There, the first and the shortest ranges have these fractions of File.RangeBytes.
	firstFraction, leastFraction = 8, 16
	// Among many streams, a range should take at most longestShared, or it would end long after the others. Towards
	// the end of a file, ranges get as short as shortestShared.
	shortestShared, longestShared = 100 * time.Millisecond, time.Second
)

// lengthRule says how long ranges are, in bytes.
type lengthRule struct {
	first, least, most int
	quick, slow        time.Duration
}

// next returns the length after a range that took some time. length is 0 before the first one.
func (r lengthRule) next(length int, took time.Duration) int {
	switch {
	case length == 0:
		return r.first
	case took < r.quick:
		length *= 2
	case took > r.slow:
		length /= 2
	}
	return max(min(length, r.most), r.least)
}

// lengthRule returns the rule for a file of which `left` bytes have not been requested.
func (t *Tuner) lengthRule(f File, left int64) lengthRule {
	t.mu.Lock()
	defer t.mu.Unlock()
	usual, streams := f.RangeBytes, t.perBlob(t.count)
	if t.Distance.IsFar() {
		return lengthRule{
			first: max(usual/firstFraction, 1), least: max(usual/leastFraction, 1),
			most:  int(min(int64(usual), left/int64(streams))), // so that all streams end together
			quick: quickRoundTrips * t.Distance.Time(), slow: slowRoundTrips * t.Distance.Time(),
		}
	}
	rule := lengthRule{first: usual, least: usual, most: usual, quick: quickRange, slow: slowRange}
	if f.Stretch { // half of the memory stays for a trial with twice the streams
		rule.most *= min(t.limits.Total/2/max(streams*t.blobs, 1), maxStretch)
	}
	hasMany := streams > t.limits.Least || t.trials.isOpening
	if f.Stretch && hasMany {
		if n := sharedLength(usual, t.streamRate, left/int64(streams)); n < usual {
			rule.first, rule.least, rule.most = n, n, n
		}
	}
	return rule
}

// sharedLength returns the length of a range among many streams. One stream carries rate bytes per second, or 0 if
// that is not known, and still has to request share bytes. The length is usual, halved as often as necessary, so
// that buffers can be used again.
//
// Example: at 600 KiB/s, ranges have 512 KiB instead of 4 MiB.
func sharedLength(usual int, rate float64, share int64) int {
	if rate == 0 {
		return max(usual/firstFraction, 1)
	}
	most := min(max(float64(share), rate*shortestShared.Seconds()), rate*longestShared.Seconds())
	length := usual
	for float64(length) > most && length > max(usual/leastFraction, 1) {
		length /= 2
	}
	return length
}

// noteRange records that a range of n bytes took some time.
func (t *Tuner) noteRange(f File, n int, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.streamRate = float64(n) / max(took, time.Microsecond).Seconds()
	if n >= f.RangeBytes { // servers let short bursts pass their limit
		t.quickestRate = max(t.quickestRate, t.streamRate)
	}
}

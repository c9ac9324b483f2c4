package readahead

import "time"

const (
	// A range that arrives within quickRange spends much of that time on its request. One that takes longer than
	// slowRange delays the Tuner, because new streams begin only when a range was read.
	quickRange, slowRange = 40 * time.Millisecond, 160 * time.Millisecond
	// maxStretch is how many times File.RangeBytes a range has at most.
	maxStretch = 4
)

// nextStretch returns how many times File.RangeBytes the next ranges have, after one with `stretch` times took `took`.
// room is the most that the memory allows.
func nextStretch(stretch, room int, took time.Duration) int {
	switch {
	case took < quickRange:
		stretch *= 2
	case took > slowRange:
		stretch /= 2
	}
	return max(min(stretch, room, maxStretch), 1)
}

// room returns by which factor ranges may grow, so that all together need half the memory of Limits.Total usual ones.
// The other half is for a trial with twice the streams.
func (t *Tuner) room() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limits.Total / 2 / max(t.perBlob(t.count)*t.blobs, 1)
}

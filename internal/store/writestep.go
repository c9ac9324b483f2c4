package store

import "time"

const (
	// The syncer has two steps on their way to the disk. Each should take at most stepTime, so that Pods and the journal
	// never wait long behind them. A disk of 125 MB/s gets leastStep, and one of 2 GB/s or more gets mostStep.
	stepTime            = 35 * time.Millisecond
	leastStep, mostStep = 4 << 20, 64 << 20
)

// writeStep is how many bytes the syncer gives to the disk at once. It follows the disk's speed. The zero value is the
// shortest step. Whoever uses it holds syncer.working.
type writeStep struct{ bytes int64 }

func (s *writeStep) size() int64 { return max(s.bytes, leastStep) }

// note records that the disk took some time for a step of n bytes. The step at most doubles, because a cloud volume allows
// short bursts, but it shrinks at once.
//
// took has to include the pause for Pods. The disk finishes the earlier step during that pause, and would seem to be fast.
func (s *writeStep) note(n int64, took time.Duration) {
	if n < s.size()/2 && took < stepTime {
		return // there was too little to write
	}
	inTime := float64(n) * stepTime.Seconds() / max(took, time.Microsecond).Seconds()
	s.bytes = min(int64(inTime), 2*s.size(), mostStep)
}

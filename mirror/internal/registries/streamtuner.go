package registries

import (
	"sync"
	"time"
)

const (
	// rateWindow is the interval over which the rate is measured. The first window after a change is ignored, because new
	// connections start slowly.
	rateWindow = 500 * time.Millisecond
	// gainOfMore and keepOfFewer decide a trial. A higher number of streams is kept if it reaches 1.2 times the
	// previous rate, and a lower number if it reaches 0.95 times that rate.
	gainOfMore, keepOfFewer = 1.2, 0.95
	// firstTrial is the time from the first range to the first trial.
	firstTrial = 2 * time.Second
	// firstPause is the time to the next trial after one that changed nothing. It doubles each time, up to maxPause.
	firstPause, maxPause = 10 * time.Second, 5 * time.Minute
)

// StreamTuner determines how many streams to use for each blob of an upstream. A stream is a chain of ranges.
//
// A single stream delivers the bytes in the order in which nodes need them, and costs the fewest requests. Several
// streams are faster if one connection cannot use the whole link: many object stores limit the rate of a connection,
// and so does the TCP window over a long distance. The tuner can find that out only by trying. From time to time it
// doubles or halves the number of streams, and keeps the new number if it is better (see trialPays).
type StreamTuner struct {
	most int // Config.Parallel

	mu      sync.Mutex
	count   int       // streams per blob
	running int       // ranges of all blobs
	idle    time.Time // when running last became 0

	start  time.Time // of the window
	bytes  int64     // in the window
	ignore bool      // do not use the rate of this window
	ending int       // ranges that have to end before blobs have count streams; until then windows are ignored

	before     int     // streams before the running trial; 0 if there is none
	rateBefore float64 // bytes per second before the trial
	tryFewer   bool    // the next trial has fewer streams
	next       time.Time
	pause      time.Duration // to the next trial, if the running one changes nothing
}

func newStreamTuner(most int) *StreamTuner {
	return &StreamTuner{most: most, count: 1, pause: firstPause}
}

// PerBlob returns how many streams a blob should have now.
func (t *StreamTuner) PerBlob() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}

// CountRunning records that n more ranges run, or fewer if n is negative.
func (t *StreamTuner) CountRunning(n int, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n < 0 {
		t.running += n
		t.ending = max(0, t.ending+n)
		if t.running == 0 {
			t.idle = now
		}
		return
	}
	if t.running == 0 && now.Sub(t.idle) >= rateWindow {
		t.restart(now)
	}
	t.running += n
}

// restart starts measuring again after an idle period. An unfinished trial is abandoned.
func (t *StreamTuner) restart(now time.Time) {
	if t.before > 0 {
		t.count, t.before = t.before, 0
	}
	t.start, t.bytes, t.ignore, t.ending = now, 0, true, 0
	if first := now.Add(firstTrial); t.next.Before(first) {
		t.next = first
	}
}

// CountBytes records that n bytes have arrived.
func (t *StreamTuner) CountBytes(n int64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bytes += n
	took := now.Sub(t.start)
	if took < rateWindow {
		return
	}
	rate := float64(t.bytes) / took.Seconds()
	t.start, t.bytes = now, 0
	switch {
	case t.ignore:
		t.ignore = t.ending > 0
	case t.before > 0:
		t.endTrial(rate, now)
	case t.most > 1 && !now.Before(t.next):
		t.startTrial(rate)
	}
}

// startTrial changes the number of streams. rate is the rate without the change.
func (t *StreamTuner) startTrial(rate float64) {
	t.before, t.rateBefore, t.ignore, t.ending = t.count, rate, true, t.running
	t.count = trialStreams(t.count, t.most, t.tryFewer)
}

// trialStreams returns how many streams a trial has: half or twice as many as now. With 4 streams now and a maximum of
// 6, the result is 2 or 6.
func trialStreams(now, most int, fewer bool) int {
	if now == most || fewer && now > 1 {
		return (now + 1) / 2
	}
	return min(2*now, most)
}

// endTrial decides whether the new number of streams is kept. rate is the rate measured during the trial.
func (t *StreamTuner) endTrial(rate float64, now time.Time) {
	fewer := t.count < t.before
	if trialPays(t.rateBefore, rate, fewer) {
		// The next trial goes on in the same direction, at once if it can.
		t.tryFewer, t.pause, t.next = fewer, firstPause, now
		if t.count == 1 || t.count == t.most {
			t.next = now.Add(firstPause)
		}
	} else {
		t.count, t.ignore = t.before, true
		t.tryFewer = !fewer
		t.next = now.Add(t.pause)
		t.pause = min(2*t.pause, maxPause)
	}
	t.before = 0
}

// trialPays reports whether another number of streams is better. More streams have to be at least 20% faster. Fewer
// streams are better if they are nearly as fast.
//
// If 1 stream reaches 100 MB/s, 2 streams have to reach 120 MB/s. If 2 streams reach 100 MB/s, 1 stream has to reach 95
// MB/s.
func trialPays(before, after float64, fewer bool) bool {
	if fewer {
		return after >= keepOfFewer*before
	}
	return after >= gainOfMore*before
}

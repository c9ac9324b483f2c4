// Package readahead reads a blob or a file over as many connections as make it faster.
//
// Many object stores limit the rate of a connection, and so does the TCP window over a long distance. If the link is the
// limit, further connections only cost requests and memory. A Tuner finds out which case it is. The mirror uses it for
// its registries, a node for its holders, and Open for push, pull and copy.
package readahead

import (
	"sync"
	"time"
)

const (
	// The rate is measured over minWindow, or over windowRoundTrips round trips if that is longer, up to maxWindow. The
	// first window after a change is ignored, because new connections start slowly.
	minWindow, maxWindow = 150 * time.Millisecond, 2 * time.Second
	windowRoundTrips     = 8
	// gainOfMore and keepOfFewer decide a trial. A higher number of streams is kept if it reaches 1.2 times the
	// previous rate, and a lower number if it reaches 0.95 times that rate.
	gainOfMore, keepOfFewer = 1.2, 0.95
	// gainOfFirstStep replaces gainOfMore when a quick Tuner leaves the least streams for four times as many.
	gainOfFirstStep = 2
	// firstPause is the time to the next trial after one that changed nothing. It doubles each time, up to maxPause.
	firstPause, maxPause = 2 * time.Second, 5 * time.Minute
	// idleAfter is after how long without a range the measurement starts again.
	idleAfter = 500 * time.Millisecond
)

// Limits bound the streams of a Tuner. Each blob gets at least Least, even if that exceeds Total.
type Limits struct {
	Least, Most int // for one blob
	Total       int // for all blobs
	// Window and Patience are for streams that change slowly. Window is the shortest time over which a rate is measured.
	// Patience is the time to the first trial, and is added to the pause after each one that changes nothing.
	Window, Patience time.Duration
	// NeverFewer keeps streams that have paid. A trial without them would cost much if their ranges are long.
	NeverFewer bool
}

// Tuner determines how many streams to use for one server. A stream is a chain of ranges. The blobs that are being read
// share the streams equally, so one large blob is as fast as many small ones.
//
// The tuner can find the best number only by trying. It doubles or halves the number, and keeps the new one if it is
// better (see trialPays). While that is so, the next trial follows at once: it gets from 1 to 64 streams in two seconds.
type Tuner struct {
	limits Limits
	growth int // the factor of a trial with more streams

	mu        sync.Mutex
	count     int       // streams of all blobs
	blobs     int       // that are being read
	running   int       // ranges of all blobs
	idle      time.Time // when running last became 0
	roundTrip time.Duration

	start  time.Time // of the window
	bytes  int64     // in the window
	ignore bool      // do not use the rate of this window
	ending int       // ranges that have to end before there are only count streams; until then windows are ignored

	before     int     // streams before the running trial; 0 if there is none
	rateBefore float64 // bytes per second before the trial
	tryFewer   bool    // the next trial has fewer streams
	next       time.Time
	pause      time.Duration // to the next trial, if the running one changes nothing
}

// NewTuner returns a Tuner that begins with the least streams.
func NewTuner(limits Limits) *Tuner {
	return &Tuner{limits: limits, growth: 2, count: 1, pause: firstPause}
}

// NewQuickTuner is NewTuner for downloads of a few seconds, beside other work. It tries four times as many streams, and
// not twice as many: that takes half as long, and a moment without CPU hardly hides the gain.
func NewQuickTuner(limits Limits) *Tuner {
	t := NewTuner(limits)
	t.growth = 4
	return t
}

// PerBlob returns how many streams a blob should have now.
func (t *Tuner) PerBlob() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.perBlob(t.count)
}

func (t *Tuner) perBlob(count int) int {
	blobs := max(t.blobs, 1)
	return max(min((count+blobs-1)/blobs, t.limits.Most), t.limits.Least)
}

// TriesWithin reports whether a trial may begin within d. Ranges should be short then.
func (t *Tuner) TriesWithin(d time.Duration, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limits.Most > t.limits.Least && !now.Add(d).Before(t.next)
}

// IsTrying reports whether a trial is running.
func (t *Tuner) IsTrying() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.before > 0
}

// CountBlobs records that n more blobs are being read, or fewer if n is negative.
func (t *Tuner) CountBlobs(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.blobs += n
}

// NoteAnswer records how long the server took until its first byte. The shortest time counts.
func (t *Tuner) NoteAnswer(took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.roundTrip == 0 || took < t.roundTrip {
		t.roundTrip = took
	}
}

// CountRunning records that n more ranges run, or fewer if n is negative.
func (t *Tuner) CountRunning(n int, now time.Time) {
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
	if t.running == 0 && now.Sub(t.idle) >= idleAfter {
		t.restart(now)
	}
	t.running += n
}

// restart starts measuring again after an idle period. An unfinished trial is abandoned. The next blobs may come from
// another store, so a trial follows soon.
func (t *Tuner) restart(now time.Time) {
	if t.before > 0 {
		t.count, t.before = t.before, 0
	}
	t.start, t.bytes, t.ignore, t.ending, t.roundTrip = now, 0, true, 0, 0
	t.next, t.pause, t.tryFewer = now.Add(t.limits.Patience), firstPause, false
}

// CountBytes records that n bytes have arrived.
func (t *Tuner) CountBytes(n int64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bytes += n
	took := now.Sub(t.start)
	if took < min(max(minWindow, t.limits.Window, windowRoundTrips*t.roundTrip), maxWindow) {
		return
	}
	rate := float64(t.bytes) / took.Seconds()
	t.start, t.bytes = now, 0
	switch {
	case t.ignore:
		t.ignore = t.ending > 0
	case t.before > 0:
		t.endTrial(rate, now)
	case !now.Before(t.next):
		t.startTrial(rate)
	}
}

// startTrial changes the number of streams, if the limits allow that. rate is the rate without the change.
func (t *Tuner) startTrial(rate float64) {
	each := t.perBlob(t.count)
	now := each * max(t.blobs, 1)
	more, fewer := min(t.growth*now, t.limits.Total), now/2
	canGrow, canShrink := t.perBlob(more) > each, t.perBlob(fewer) < each && !t.limits.NeverFewer
	switch {
	case canGrow && (!t.tryFewer || !canShrink):
		t.setCount(more)
	case canShrink:
		t.setCount(fewer)
	default:
		return
	}
	t.before, t.rateBefore = now, rate
}

// setCount changes the number of streams. New ones begin at once, but old ones end only with their ranges.
func (t *Tuner) setCount(count int) {
	t.ignore, t.ending = true, 0
	if t.perBlob(count) < t.perBlob(t.count) {
		t.ending = t.running
	}
	t.count = count
}

// endTrial decides whether the new number of streams is kept. rate is the rate measured during the trial.
func (t *Tuner) endTrial(rate float64, now time.Time) {
	before, fewer := t.before, t.count < t.before
	t.before = 0
	// A download that is still gathering speed often gains a fifth by itself.
	isFirstStep := t.growth > 2 && t.perBlob(before) == t.limits.Least
	if !trialPays(t.rateBefore, rate, fewer) || isFirstStep && rate < gainOfFirstStep*t.rateBefore {
		if isFirstStep {
			before = 1 // or the last blob would inherit the streams of the others
		}
		t.setCount(before)
		t.tryFewer, t.next, t.pause = !fewer, now.Add(t.pause+t.limits.Patience), min(2*(t.pause+t.limits.Patience), maxPause)
		return
	}
	t.tryFewer, t.pause, t.next = fewer, firstPause, now.Add(firstPause)
	further := min(t.growth*t.count, t.limits.Total)
	if fewer {
		further = t.count / 2
	}
	// Each connection is limited. The second step may gain less, which a busy machine would hide. So it needs no trial,
	// and later trials take away what is too much.
	if isFirstStep {
		t.setCount(further)
		t.tryFewer = true
		return
	}
	if t.perBlob(further) != t.perBlob(t.count) {
		t.startTrial(rate)
	}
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

// Package readahead reads a blob or a file over as many connections as make it faster.
//
// Many object stores limit the rate of a connection, and so does the TCP window over a long distance. If the link is the
// limit, further connections only cost requests and memory. A Tuner finds out which case it is. The mirror uses it for
// its registries, a node for its holders, and Open for push, pull and copy.
//
// A Tuner measures with a meter (meter.go), and changes the number of streams for a trial (trial.go). Its policy
// chooses the trials and judges them: see downloads.go, pulls.go, nodes.go and uploads.go.
package readahead

import (
	"sync"
	"time"
)

// Limits bound the streams of a Tuner. Each blob gets at least Least, even if that exceeds Total, unless the server
// refuses requests.
type Limits struct {
	Least, Most int // for one blob
	Total       int // for all blobs
	Far         int // for all blobs, without a trial, if Tuner.Distance is far
}

func (l Limits) isFixed() bool { return l.Least == l.Most }

// policy chooses the trials of one Tuner, and judges them. It is called with Tuner.mu held.
type policy interface {
	// window says over how long the next rate is measured.
	window(t *Tuner) window
	// observe gets each sample, and starts and ends the trials.
	observe(t *Tuner, s sample, now time.Time)
	// reset forgets what was learned about the server. It is called after a refusal, and after an idle period.
	reset(why resetCause)
}

// resetCause says why a policy is reset.
type resetCause int

const (
	afterIdle resetCause = iota
	afterRefusal
)

// Tuner determines how many streams to use for one server. A stream is a chain of ranges. The blobs that are being read
// share the streams equally, so one large blob is as fast as many small ones.
//
// The tuner can find the best number only by trying. It changes the number, and keeps the new one if it is better (see
// trialPays).
type Tuner struct {
	// Distance is that of the server, as far as the caller tells it.
	Distance Distance

	limits Limits
	memory Memory

	mu     sync.Mutex
	policy policy
	meter  meter
	trials trials

	count           int       // streams of all blobs
	blobs           int       // that are being read
	usual, possible int       // how many streams need no trial, and for how many there is work
	throttled       time.Time // of the server's last complaint; zero if that is long ago
	streamRate      float64   // bytes per second of the range that has ended last; see length.go
	quickestRate    float64   // the same for the quickest range of full length since the last sample; see pulls.go
}

func newTuner(limits Limits, p policy) *Tuner {
	return &Tuner{limits: limits, policy: p, count: 1, possible: limits.Total, trials: trials{pause: firstPause}}
}

// PerBlob returns how many streams a blob should have now.
func (t *Tuner) PerBlob() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.perBlob(t.count)
}

func (t *Tuner) perBlob(count int) int {
	blobs, count := max(t.blobs, 1), max(count, t.untried())
	return max(min((count+blobs-1)/blobs, t.limits.Most), t.least())
}

// least returns the fewest streams of a blob. After a refusal, the blobs share Limits.Least: four blobs with two
// each would be too many for a server that allows five.
func (t *Tuner) least() int {
	if t.throttled.IsZero() || t.limits.isFixed() {
		return t.limits.Least
	}
	return max(t.limits.Least/max(t.blobs, 1), 1)
}

// streams returns how many streams all blobs have together.
func (t *Tuner) streams() int { return t.perBlob(t.count) * max(t.blobs, 1) }

// untried returns how many streams need no trial.
func (t *Tuner) untried() int {
	switch {
	case !t.throttled.IsZero():
		return 0
	case t.Distance.IsFar():
		return max(t.usual, min(t.limits.Far, t.limits.Total))
	}
	return t.usual
}

// setCount changes the number of streams. New ones begin at once, but old ones end only with their ranges.
func (t *Tuner) setCount(count int) {
	t.meter.noteChange(t.perBlob(count) < t.perBlob(t.count))
	if t.count = count; count <= t.untried() {
		t.count = 1 // no trial has shown that they pay
	}
}

// Throttle records that the server has refused a request as one too many. Each refusal takes a
// stream away, so as many remain as the server allows. Only trials bring them back.
func (t *Tuner) Throttle(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	streams := min(t.streams(), t.meter.running)
	if !t.throttled.IsZero() { // the share of a blob is rounded up, which would undo the earlier refusals
		streams = min(streams, t.count)
	}
	t.throttled = now
	t.trials.abandon(now)
	t.policy.reset(afterRefusal)
	t.setCount(max(streams-1, 1))
}

// ThrottleNow is Throttle for Caller.OnThrottle.
func (t *Tuner) ThrottleNow() { t.Throttle(time.Now()) }

// IsThrottled reports whether Throttle was called in the last minutes.
func (t *Tuner) IsThrottled() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.throttled.IsZero()
}

// TriesWithin reports whether a trial may begin within d. Ranges should be short then.
func (t *Tuner) TriesWithin(d time.Duration, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limits.Most > t.limits.Least && t.trials.isDue(now.Add(d))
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
	t.meter.noteAnswer(took)
}

// CountRunning records that n more ranges run, or fewer if n is negative.
func (t *Tuner) CountRunning(n int, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if wasIdle := t.meter.countRunning(n, now); wasIdle {
		t.restart(now)
	}
}

// restart starts measuring again after an idle period. An unfinished trial is abandoned. The next blobs may come from
// another store, so a trial follows soon.
func (t *Tuner) restart(now time.Time) {
	if t.trials.isRunning() {
		t.setCount(t.trials.before)
	}
	t.trials.restart(now)
	t.meter.restart(now)
	t.policy.reset(afterIdle)
}

// CountBytes records that n bytes have arrived.
func (t *Tuner) CountBytes(n int64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, ok := t.meter.countBytes(n, t.policy.window(t), t.Distance.Time(), now)
	if !ok {
		return
	}
	if now.Sub(t.throttled) > 2*maxPause {
		t.throttled = time.Time{}
	}
	t.policy.observe(t, s, now)
}

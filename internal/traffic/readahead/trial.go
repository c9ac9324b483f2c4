package readahead

import "time"

const (
	// gainOfMore and keepOfFewer decide a trial. A higher number of streams is kept if it reaches 1.2 times the
	// previous rate, and a lower number if it reaches 0.95 times that rate.
	gainOfMore, keepOfFewer = 1.2, 0.95
	// firstPause is the time to the next trial after one that changed nothing. It doubles each time, up to maxPause.
	firstPause, maxPause = 2 * time.Second, 5 * time.Minute
	// sureTime is how long a trial of downloads lasts if its result is not clear. Single windows are often off by a
	// fifth. Too few streams would leave the link idle, and with too many, a reader waits long for the first range.
	sureTime = 2 * time.Second
)

// trials has the running trial of a Tuner, and the time and direction of the next one.
type trials struct {
	// patience is the time to the first trial, and is added to each pause.
	patience time.Duration
	// isOpening is true until the first trials of a pull have ended, or the server has refused a request.
	isOpening bool

	before      int     // streams before the running trial; 0 if there is none
	rateBefore  float64 // bytes per second before the trial
	rateOfFewer float64 // the rate before the last trial that has paid
	tryFewer    bool    // the next trial has fewer streams
	next        time.Time
	pause       time.Duration // to the next trial, if the running one changes nothing
}

func (s *trials) isRunning() bool          { return s.before > 0 }
func (s *trials) isDue(now time.Time) bool { return !now.Before(s.next) }

func (s *trials) restart(now time.Time) {
	*s = trials{patience: s.patience, isOpening: s.isOpening, next: now.Add(s.patience), pause: firstPause}
}

// backOff delays the next trial after one that has changed nothing.
func (s *trials) backOff(now time.Time) {
	wait := s.pause + s.patience
	s.next, s.pause = now.Add(wait), min(2*wait, maxPause)
}

// abandon ends the running trial without a result, and delays the next one.
func (s *trials) abandon(now time.Time) {
	s.next, s.isOpening = now.Add(s.pause+s.patience), false
	if s.isRunning() {
		s.before = 0
		s.backOff(now)
	}
}

// steps is what a policy allows for the next trial.
type steps struct {
	grow        func(streams int) int // returns the streams of a trial with more
	mayTryFewer bool
}

// startTrial changes the number of streams, if the limits allow that. rate is the rate without the change.
func (t *Tuner) startTrial(rate float64, allowed steps) {
	each, streams := t.perBlob(t.count), t.streams()
	more, fewer := t.grown(streams, allowed), streams/2
	canGrow := t.perBlob(more) > each
	canShrink := t.perBlob(fewer) < each && allowed.mayTryFewer
	prefersFewer := canShrink && t.trials.tryFewer
	switch {
	case canGrow && !prefersFewer:
		t.setCount(more)
	case canShrink:
		t.setCount(fewer)
	default:
		return
	}
	t.trials.before, t.trials.rateBefore = streams, rate
}

// grown returns the streams of a trial with more than count. On a long link, the rates of single
// connections differ so much that twice as many may show no gain.
func (t *Tuner) grown(count int, allowed steps) int {
	if t.Distance.IsFar() && count < FarStreams {
		return min(4*count, t.possible)
	}
	return min(allowed.grow(count), t.possible)
}

// doubtsStreams reports whether there is a reason for an expensive trial with fewer streams: the gain of the last step
// has not lasted, or nothing has changed for long.
func (t *Tuner) doubtsStreams(rate float64) bool {
	hasWork := t.possible >= t.count // the rate also falls when the last blobs end
	inDoubt := keepOfFewer*rate <= t.trials.rateOfFewer || t.trials.pause >= maxPause
	return hasWork && inDoubt
}

// added returns by what part the running trial has raised the streams. It is negative for a trial with fewer.
func (t *Tuner) added() float64 { return float64(t.count)/float64(t.trials.before) - 1 }

// isFirstStep reports whether the running trial has begun with the least streams.
func (t *Tuner) isFirstStep() bool { return t.perBlob(t.trials.before) == t.least() }

// isUndecided reports whether a trial of downloads needs more time. Its result is clear if the rate has followed the
// streams by a third. The first step is decided at once: it gains much or nothing, and a short download would
// spend all its time in it.
func (t *Tuner) isUndecided() bool {
	gained := t.meter.mean.rate/t.trials.rateBefore - 1
	isClear := gained/t.added() >= 1.0/3
	return !isClear && !t.isFirstStep() && t.meter.mean.over < sureTime
}

// rejectTrial ends the running trial, and returns to count streams. The next trial goes the other way.
func (t *Tuner) rejectTrial(count int, now time.Time) {
	t.trials.tryFewer, t.trials.before = t.added() >= 0, 0
	t.setCount(count)
	t.trials.backOff(now)
}

// acceptTrial ends the running trial, and keeps its streams. The next trial goes the same way.
func (t *Tuner) acceptTrial(now time.Time) {
	s := &t.trials
	s.tryFewer, s.before, s.rateOfFewer = t.added() < 0, 0, s.rateBefore
	s.pause, s.next = firstPause, now.Add(firstPause)
}

// furtherStep returns the streams of one more step in the direction of an accepted trial.
func (t *Tuner) furtherStep(allowed steps) int {
	if t.trials.tryFewer {
		return t.count / 2
	}
	return t.grown(t.count, allowed)
}

// tryFurther follows an accepted trial with the next one at once, unless the streams have reached their limit.
func (t *Tuner) tryFurther(rate float64, allowed steps) {
	if t.perBlob(t.furtherStep(allowed)) != t.perBlob(t.count) {
		t.startTrial(rate, allowed)
	}
}

// trialPays reports whether another number of streams is better. added is 1 for twice as many, which have to be at
// least 20% faster. A smaller step needs less. Fewer streams are better if they are nearly as fast.
//
// If 1 stream reaches 100 MB/s, 2 streams have to reach 120 MB/s. If 2 streams reach 100 MB/s, 1 stream has to reach 95
// MB/s.
func trialPays(before, after, added float64) bool {
	if added < 0 {
		return after >= keepOfFewer*before
	}
	return after >= (1+(gainOfMore-1)*min(added, 1))*before
}

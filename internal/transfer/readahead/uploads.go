package readahead

import "time"

const (
	// uploadWindow is the shortest time over which the rate of uploads is measured.
	uploadWindow = time.Second
	// uploadPatience is the time to the first trial, and is added to each pause. The source needs some seconds to add
	// its connections, and a trial would take that gain for its own.
	uploadPatience = 5 * time.Second
	// gainInFull is the part of the possible gain after which the next trial follows at once. With less, either the
	// link is full or the new streams are still gathering speed.
	gainInFull = 0.7
	// fading is how much of the best rate is still expected after a further window.
	fading = 0.99
)

// uploads is the policy for streams that need many round trips to begin, and seconds to end. A trial with fewer costs
// much, so it needs a reason.
type uploads struct {
	streamBytes int64   // see window
	bestRate    float64 // the best recent rate with these streams
	seemsFull   bool    // the last trial has not paid
}

func (u *uploads) window(*Tuner) window {
	return window{time: uploadWindow, distanceFactor: 2 * windowRoundTrips, streamBytes: u.streamBytes}
}

func (u *uploads) reset(why resetCause) {
	u.bestRate = 0
	if why == afterIdle {
		u.seemsFull = false
	}
}

// growUploads doubles a few uploads, and adds less to many: 1, 2, 4, 8, 12, 16, 20, 25. Those that a trial adds in vain
// cannot pause before the end of their chunks, and delay the first layers for that long.
func growUploads(streams int) int { return streams + max(streams/4, min(streams, 4)) }

func (u *uploads) steps(t *Tuner, rate float64) steps {
	return steps{grow: growUploads, mayTryFewer: t.doubtsStreams(rate)}
}

func (u *uploads) observe(t *Tuner, s sample, now time.Time) {
	switch {
	case !s.isSettled:
		if t.meter.unsettled && u.seemsFull && !t.Distance.IsFar() {
			t.trials.next = t.trials.next.Add(s.took) // the pause begins when the trial's streams have ended
		}
	case t.trials.isRunning():
		u.judge(t, s.rate, now)
	default:
		u.bestRate = max(s.rate, fading*u.bestRate) // the rate dips when blobs end together
		if t.trials.isDue(now) {
			t.startTrial(u.bestRate, u.steps(t, u.bestRate))
		}
	}
	if t.trials.isRunning() {
		u.bestRate = 0
	}
}

func (u *uploads) judge(t *Tuner, rate float64, now time.Time) {
	rateBefore, added := t.trials.rateBefore, t.added()
	if u.seemsFull = !trialPays(rateBefore, rate, added); u.seemsFull {
		t.rejectTrial(t.trials.before, now)
		return
	}
	t.acceptTrial(now)
	if step := min(added, 1); step >= 0 {
		// The next trial has to beat what these streams may still reach.
		u.bestRate = max(rate, (1+step)*rateBefore)
		if rate < (1+gainInFull*step)*rateBefore {
			return
		}
		rate = u.bestRate
	}
	t.tryFurther(rate, u.steps(t, rate))
}

// UploadTuner is a Tuner whose streams are whole uploads.
type UploadTuner struct {
	*Tuner
	uploads *uploads
}

// NewUploadTuner returns an UploadTuner. streamBytes is how much each upload has to move before a rate counts.
func NewUploadTuner(limits Limits, streamBytes int64) UploadTuner {
	u := &uploads{streamBytes: streamBytes}
	t := newTuner(limits, u)
	t.trials.patience = uploadPatience
	return UploadTuner{t, u}
}

// Expect says how many streams need no trial, and for how many there is work.
func (t UploadTuner) Expect(usual, possible int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usual, t.possible = usual, min(possible, t.limits.Total)
}

// ForgetRates is for a caller that counts other bytes from now on.
func (t UploadTuner) ForgetRates(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.meter.beginWindow(now)
	t.uploads.bestRate, t.trials.rateOfFewer = 0, 0
}

// IsOnTrial reports whether a stream runs only for a trial. The first one has the number 0.
func (t UploadTuner) IsOnTrial(stream int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.trials.isRunning() && stream >= t.trials.before
}

// IsTrying reports whether a trial is running.
func (t UploadTuner) IsTrying() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.trials.isRunning()
}

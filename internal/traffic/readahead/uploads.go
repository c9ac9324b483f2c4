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
)

// uploads is the policy for streams that need many round trips to begin, and seconds to end. A trial with fewer costs
// much, so it needs a reason.
type uploads struct {
	streamBytes  int64 // see window
	requestBytes int64 // the least that a stream sends before it can pause
	seemsFull    bool  // the last trial has not paid
}

func (u *uploads) window(*Tuner) window {
	return window{time: uploadWindow, distanceFactor: 2 * windowRoundTrips, streamBytes: u.streamBytes}
}

func (u *uploads) reset(why resetCause) {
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
		if !u.isUndecided(t) {
			u.judge(t, t.meter.mean.rate, now)
		}
	case t.trials.isDue(now):
		t.startTrial(t.meter.mean.rate, u.steps(t, t.meter.mean.rate))
	}
}

// isUndecided reports whether the fewer streams would win a trial that is still too short. After each burst, a stream is
// silent until the registry has emptied its socket. Only the time of a whole request covers burst and silence.
func (u *uploads) isUndecided(t *Tuner) bool {
	mean := t.meter.mean
	isShort := mean.rate*mean.over.Seconds() < float64(int64(t.count)*u.requestBytes) && mean.over < meanTime
	triesFewer, pays := t.added() < 0, trialPays(t.trials.rateBefore, mean.rate, t.added())
	fewerWouldWin := triesFewer == pays
	return isShort && fewerWouldWin
}

func (u *uploads) judge(t *Tuner, rate float64, now time.Time) {
	rateBefore, added := t.trials.rateBefore, t.added()
	if u.seemsFull = !trialPays(rateBefore, rate, added); u.seemsFull {
		t.rejectTrial(t.trials.before, now)
		return
	}
	t.acceptTrial(now)
	if step := min(added, 1); step >= 0 {
		// The next trial has to beat what these streams can reach. They may still be gathering speed, or be in a burst.
		reach := (1 + step) * rateBefore
		t.meter.mean = meanRate{reach, uploadPatience}
		if rate < (1+gainInFull*step)*rateBefore {
			return
		}
		rate = reach
	}
	t.tryFurther(rate, u.steps(t, rate))
}

// UploadTuner is a Tuner whose streams are whole uploads.
type UploadTuner struct{ *Tuner }

// NewUploadTuner returns an UploadTuner. streamBytes is how much each upload has to move before a rate counts, and
// requestBytes the length of its shortest request.
func NewUploadTuner(limits Limits, streamBytes, requestBytes int64) UploadTuner {
	t := newTuner(limits, &uploads{streamBytes: streamBytes, requestBytes: requestBytes})
	t.trials.patience = uploadPatience
	return UploadTuner{t}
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
	t.meter.mean, t.trials.rateOfFewer = meanRate{}, 0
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

package readahead

import "time"

const (
	// openingWindow replaces minWindow during the opening.
	openingWindow = 50 * time.Millisecond
	// openingStreams is how many streams the first trial has at least. Twice the usual two would gain too little to
	// show in a short window, or on a link that loses packets.
	openingStreams = 8
	// openingGain is the part of the possible gain that the first trial has to reach in a short window: four
	// times the streams have to be twice as fast. A download that is gathering speed often gains a fifth by itself.
	openingGain = 1.0 / 3
)

// pulls is the policy for a command that may be done within seconds. It begins with the opening: quick trials that
// look only for a clear limit on each connection, and get from 2 to 32 streams in 0.3 seconds. After that, it is the
// policy for downloads.
type pulls struct{ downloads }

// PullTuner is a Tuner that also says when a further blob should be read.
type PullTuner struct{ *Tuner }

// NewPullTuner returns a PullTuner, which begins with the least streams.
func NewPullTuner(limits Limits) PullTuner {
	t := newTuner(limits, pulls{downloads{func(streams int) int { return 2 * streams }}}) // the opening has tried many
	t.trials.isOpening = true
	return PullTuner{t}
}

// SureStreams returns how many streams all blobs may have together, without those of a running trial. A blob that
// has begun cannot be taken back if the trial fails.
func (t PullTuner) SureStreams() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	count := t.count
	if t.trials.isRunning() {
		count = min(count, t.trials.before)
	}
	return max(count, t.untried())
}

func (pulls) window(t *Tuner) window {
	w := usualWindow()
	if t.trials.isOpening {
		w.time = openingWindow
	}
	return w
}

func (p pulls) observe(t *Tuner, s sample, now time.Time) {
	if t.Distance.IsFar() { // it has many streams without a trial
		t.trials.isOpening = false
	}
	// If one range was faster than all streams together, the reader sets the pace. More streams would only fill
	// more memory, and a moment without CPU could make them seem to pay.
	readerIsSlow := t.quickestRate > s.rate
	t.quickestRate = 0
	hasFewest := t.perBlob(t.count) == t.limits.Least && !t.trials.isRunning()
	if readerIsSlow && hasFewest && s.isSettled {
		t.trials.isOpening = false
		return
	}
	if !t.trials.isOpening {
		p.downloads.observe(t, s, now)
		return
	}
	if s.isSettled {
		p.open(t, s, now)
		t.trials.isOpening = t.trials.isRunning()
	}
}

// open takes the next step of the opening.
func (pulls) open(t *Tuner, s sample, now time.Time) {
	allowed := steps{grow: func(streams int) int { return max(2*streams, openingStreams) }}
	if !t.trials.isRunning() {
		t.startTrial(s.rate, allowed)
		return
	}
	pays := trialPays(t.trials.rateBefore, s.rate, t.added())
	isFirstStep := t.trials.rateOfFewer == 0
	if isFirstStep && s.took < minWindow {
		pays = s.rate >= (1+openingGain*t.added())*t.trials.rateBefore
	}
	if isFirstStep && !pays {
		t.rejectTrial(1, now)
		t.trials.restart(now) // a usual trial can still find a smaller gain
		return
	}
	// A moment without CPU hides a gain in a short window. So later steps are kept, and usual trials take away
	// what is too much.
	t.acceptTrial(now)
	if pays {
		t.tryFurther(s.rate, allowed)
	}
}

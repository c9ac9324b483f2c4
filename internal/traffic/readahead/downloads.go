package readahead

import "time"

// downloads is the policy for reading from a registry or a source. It multiplies or halves the streams. While that pays,
// the next trial follows at once: it gets from 1 to 64 streams within two seconds.
type downloads struct {
	grow func(streams int) int // see steps
}

// NewTuner returns a Tuner for downloads, which begins with the least streams.
func NewTuner(limits Limits) *Tuner { return newTuner(limits, downloads{growDownloads}) }

func (downloads) window(*Tuner) window { return usualWindow() }
func (downloads) reset(resetCause)     {}

// growDownloads takes four times as many streams while they are few. On a link that loses packets, the rates of single
// connections differ so much that twice as many may show no gain.
func growDownloads(streams int) int { return max(2*streams, min(4*streams, FarStreams)) }

// steps allows fewer streams from a far server only for a reason, because they need seconds to end.
func (d downloads) steps(t *Tuner, rate float64) steps {
	return steps{
		grow:        d.grow,
		mayTryFewer: !t.Distance.IsFar() || t.doubtsStreams(rate),
	}
}

func (d downloads) observe(t *Tuner, s sample, now time.Time) {
	if !s.isSettled {
		if t.meter.running <= t.streams() { // a long range of a remaining stream must not delay the next trial
			t.meter.ending, t.meter.unsettled = 0, false
		}
		return
	}
	rate := t.meter.mean.rate
	switch {
	case !t.trials.isRunning():
		if t.trials.isDue(now) {
			t.startTrial(rate, d.steps(t, rate))
		}
	case t.isUndecided(): // the trial goes on
	case trialPays(t.trials.rateBefore, rate, t.added()):
		t.acceptTrial(now)
		t.tryFurther(rate, d.steps(t, rate))
	default:
		t.rejectTrial(t.trials.before, now)
	}
}

package readahead

import "time"

// gainOfFirstStep replaces gainOfMore when a node leaves the least streams for four times as many. A download that is
// still gathering speed often gains a fifth by itself.
const gainOfFirstStep = 2

// nodes is the policy for downloads of a few seconds, beside other work. It tries four times as many streams, and not
// twice as many: that takes half as long, and a moment without CPU hardly hides the gain.
type nodes struct{}

// NewNodeTuner returns a Tuner for the connections of a node to its holders.
func NewNodeTuner(limits Limits) *Tuner { return newTuner(limits, nodes{}) }

func (nodes) window(*Tuner) window { return usualWindow() }
func (nodes) reset(resetCause)     {}

func (n nodes) observe(t *Tuner, s sample, now time.Time) {
	if !s.isSettled {
		return
	}
	allowed := steps{grow: func(streams int) int { return 4 * streams }, mayTryFewer: true}
	switch {
	case t.trials.isRunning():
		if !t.isUndecided() {
			n.judge(t, t.meter.mean.rate, allowed, now)
		}
	case t.trials.isDue(now):
		t.startTrial(t.meter.mean.rate, allowed)
	}
}

func (nodes) judge(t *Tuner, rate float64, allowed steps, now time.Time) {
	switch {
	case t.isFirstStep() && rate < gainOfFirstStep*t.trials.rateBefore:
		t.rejectTrial(1, now) // or the last blob would inherit the streams of the others
	case t.isFirstStep():
		// Each connection is limited. The second step may gain less, which a busy machine would hide. So it needs
		// no trial, and later trials take away what is too much.
		t.acceptTrial(now)
		t.setCount(t.furtherStep(allowed))
		t.trials.tryFewer = true
	case trialPays(t.trials.rateBefore, rate, t.added()):
		t.acceptTrial(now)
		t.tryFurther(rate, allowed)
	default:
		t.rejectTrial(t.trials.before, now)
	}
}

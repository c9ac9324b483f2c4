package yield

import "math"

const (
	// kept is the weight that earlier trials keep with each new one. So about 64 trials count, which take 32 seconds
	// while transfers are slowed down most.
	kept = 1 - 1./64
	// doubt is how much of a sum of differences may be chance, in units of the root of their squares. With 2.5, it takes
	// seven equal differences in a row to show any effect.
	doubt = 2.5
)

// pod is what is known about the stalls of one cgroup. Each Pod is judged alone. Otherwise one that always hits its CPU
// limit would hide another one that suffers from transfers.
type pod struct {
	stalls  Stalls // in the last slice
	running Stalls // the average while transfers run
	first   Stalls // in the first half of the trial
	effects [resources]effect
}

// addRunning adds the last slice to the average.
func (p *pod) addRunning(weight float64) {
	for i, stalled := range p.stalls {
		p.running[i] += weight * (stalled - p.running[i])
	}
}

// addHalf adds the last slice, which was a half of a trial.
func (p *pod) addHalf(s slice) {
	if s.trial == firstHalf {
		p.first = p.stalls
		return
	}
	with, without := p.stalls, p.first
	if s.paused {
		with, without = without, with
	}
	for i := range p.effects {
		p.effects[i].add(with[i] - without[i])
	}
}

// forget lets the trials age in a time without new ones.
func (p *pod) forget() {
	for i := range p.effects {
		p.effects[i].age()
	}
}

// effect sums up by how much more a Pod stalls in the running half of a trial than in the paused half.
//
// Chance decides which half is paused. So if the stalls do not depend on transfers, each difference is as likely to be
// positive as negative, whatever else the Pod does. The sum of such differences rarely exceeds a small multiple of the
// root of their squares (Hoeffding's inequality).
type effect struct{ sum, squares, trials float64 }

func (e *effect) add(difference float64) {
	e.age()
	e.sum += difference
	e.squares += difference * difference
	e.trials++
}

func (e *effect) age() {
	*e = effect{sum: kept * e.sum, squares: kept * e.squares, trials: kept * e.trials}
	if e.trials < 0.5 {
		*e = effect{}
	}
}

// atLeast returns the part of the mean difference that chance does not explain. Example: after 16 differences of 0.4,
// that is 0.13. After 16 differences of 0.4 and -0.4 in any order, it is 0.
func (e *effect) atLeast() float64 {
	if e.trials == 0 {
		return 0
	}
	return max(0, e.sum-doubt*math.Sqrt(e.squares)) / e.trials
}

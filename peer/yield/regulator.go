package yield

import "time"

// direction is one kind of transfer. Each has its own limit.
type direction int

const (
	download direction = iota
	upload
	background
	directions
)

// rates are bytes per second, by direction.
type rates [directions]float64

func (r rates) sum() (sum float64) {
	for _, v := range r {
		sum += v
	}
	return sum
}

const (
	// recentSamples is the number of samples from which the highest rate is taken. Together they last a second, so that a
	// pause between two pieces is not mistaken for the transfer's maximum rate.
	recentSamples = 4
	// smooth is the weight of a new sample in the smoothed stalls. A single sample of 250 ms contains few waits.
	smooth = 0.5
	// spike is the load at which a single sample counts at once, without smoothing. See load.
	spike = 3
	// raiseBelow is the load below which limits rise. Between raiseBelow and 1, they do not change.
	raiseBelow = 0.7
	// leastShare is the share of its free (unthrottled) rate that a transfer always keeps. So a model takes at most
	// four times as long as on a node without Pods. A lower limit would hardly help the Pods, because the process has
	// the lowest priority anyway.
	leastShare = 1. / 4
	// freeTime is how long a transfer runs without a limit at first, so that its free rate is known. The free rate is
	// measured again after freeAgain, because network or disk may have become faster. That costs the Pods a second every 5
	// minutes.
	freeTime, freeAgain = time.Second, 5 * time.Minute
	// forget is the share by which the known free rate falls with each sample while the current rate is lower. In 17
	// seconds, the known rate falls to a half.
	forget = 0.01
	// quietFloors is a multiple of the floor. Up to this rate, summed over all directions, transfers count as idle.
	quietFloors = 1.2 * float64(directions)
	// openAfter is the time without stalls after which the limits are removed if no transfer comes close to them.
	openAfter = 10 * time.Second
)

// phase is the state of a regulator.
type phase int

const (
	phaseFree      phase = iota // there are no limits except for the configured ones
	phaseMeasuring              // transfers are reduced for a second to measure the Pods' own stalls; see measure.go
	phaseLimited                // the limits follow the stalls
)

// sample is what happened in one interval.
type sample struct {
	elapsed time.Duration
	stalls  Stalls
	moved   rates
	awaited bool // a Pod or a person was waiting for a transfer, so it had no limit
}

// regulator computes the limits of a Governor from samples. It uses no clock and no files. It is not safe for
// concurrent use.
type regulator struct {
	targets Stalls
	max     rates // Unlimited if there is no limit
	floor   float64

	phase    phase
	limits   rates
	smoothed Stalls
	own      Stalls // the Pods' own stalls, without a transfer
	recent   [recentSamples]rates
	next     int // index in recent

	stalledAt rates         // the rates that last caused stalls
	calm      time.Duration // for how long limits were not needed
	cause     Resource      // of the last stalls
	free      rates         // of transfers without a limit
	running   time.Duration // the time since the transfer began, or since its limits were last removed

	measurement
}

func newRegulator(targets Stalls, limit rates, floor float64) *regulator {
	return &regulator{targets: targets, max: limit, floor: floor, limits: limit, stalledAt: limit}
}

// step adds a sample, and returns the limits for the next interval.
func (r *regulator) step(s sample) rates {
	for i := range r.smoothed {
		r.smoothed[i] += smooth * (s.stalls[i] - r.smoothed[i])
	}
	r.sinceMeasured += s.elapsed
	switch {
	case r.phase == phaseMeasuring && s.awaited:
		r.cancelMeasurement()
	case r.phase == phaseMeasuring:
		r.addMeasurement(s)
		return r.limits
	}
	quiet := r.addRates(s)
	mayMeasure := !quiet && !s.awaited // there is a transfer that can be reduced
	load, cause := r.load(r.smoothed)
	if single, singleCause := r.load(s.stalls); single > spike && single > load {
		load, cause = single, singleCause
	}
	switch {
	case r.phase == phaseLimited && r.running > freeAgain:
		r.removeLimits()
	case load > 1:
		r.calm, r.cause = 0, cause
		r.answerStalls(load, quiet, mayMeasure)
	case mayMeasure && r.hasOwnStalls() && r.sinceMeasured > measureAgain:
		r.startMeasurement()
	case r.phase == phaseLimited && load < raiseBelow:
		r.calm += s.elapsed
		r.raise(s.elapsed)
	}
	return r.limits
}

// addRates adds the rates of a sample. `quiet` means that almost nothing is transferred.
func (r *regulator) addRates(s sample) (quiet bool) {
	r.recent[r.next] = s.moved
	r.next = (r.next + 1) % recentSamples
	quiet = r.highest().sum() <= quietFloors*r.floor
	r.learnOwnStalls(s.stalls, quiet)
	if r.running += min(s.elapsed, time.Second); quiet {
		r.running = 0
	}
	if r.phase == phaseFree {
		for d, rate := range r.highest() {
			r.free[d] = max(rate, (1-forget)*r.free[d])
		}
	}
	return quiet
}

// answerStalls reacts to stalls above the target.
func (r *regulator) answerStalls(load float64, quiet, mayMeasure bool) {
	if r.phase == phaseFree {
		switch {
		case quiet || r.running < freeTime: // there is nothing to slow down, or its free rate is not known yet
		case mayMeasure && (!r.measured || r.sinceMeasured > measureAgain):
			r.startMeasurement()
		default:
			r.limits = r.capped()
			r.phase, r.limitsMeasured = phaseLimited, r.limits
			r.lower(load)
		}
		return
	}
	fell := r.limits.sum() < r.limitsMeasured.sum()/4
	if mayMeasure && (r.sinceMeasured > measureAgain || fell && r.sinceMeasured > measureSoon) {
		r.startMeasurement()
		return
	}
	r.lower(load)
}

// load returns how far the stalls exceed the Pods' own ones, in units of the target. A load above 1 is too much.
//
// The excess is divided by the share of time in which the Pods do not stall by themselves. So a transfer is judged
// equally whether or not the Pods stall a lot by themselves. Example with a target of 0.03: the Pods stall 0.20 of the
// time by themselves, and 0.248 now. The load is 0.048 / 0.80 / 0.03 = 2.
func (r *regulator) load(stalls Stalls) (load float64, cause Resource) {
	for i := range stalls {
		if excess := (stalls[i] - r.own[i]) / ((1 - r.own[i]) * r.targets[i]); excess > load {
			load, cause = excess, Resource(i)
		}
	}
	return load, cause
}

// highest returns the highest rates of the last second.
func (r *regulator) highest() (highest rates) {
	for _, moved := range r.recent {
		for d := range highest {
			highest[d] = max(highest[d], moved[d])
		}
	}
	return highest
}

// capped returns the limits, capped at the actual rates. Lowering a limit that is far above the actual rate has no
// effect.
func (r *regulator) capped() rates {
	capped := r.highest()
	for d := range capped {
		capped[d] = min(r.limits[d], max(capped[d], r.least(direction(d))))
	}
	return capped
}

// least returns the lowest limit of a direction.
func (r *regulator) least(d direction) float64 {
	return min(max(r.floor, leastShare*r.free[d]), r.max[d])
}

// lower lowers the limits: slightly if the load is just above 1, and by half if it is 3 or more.
func (r *regulator) lower(load float64) {
	factor := max(0.5, 1-(load-1)/4)
	from := r.capped()
	for d := range from {
		f := factor
		if direction(d) == background {
			f *= f // nobody waits for it
		}
		if from[d] > quietFloors*r.floor { // a slower transfer did not cause the stalls
			r.stalledAt[d] = from[d]
		}
		r.limits[d] = max(from[d]*f, r.least(direction(d)))
	}
}

// raise raises the limits. In a second they grow by half while they are far below the rate that last caused stalls, by
// 4 % near it, and by a fifth above it.
func (r *regulator) raise(elapsed time.Duration) {
	highest := r.highest()
	unused := true
	for d := range r.limits {
		growth := 0.2
		switch near := r.limits[d] / r.stalledAt[d]; {
		case near < 0.85:
			growth = 0.5
		case near < 1.1:
			growth = 0.04
		}
		if direction(d) == background {
			growth /= 2
		}
		seconds := min(elapsed.Seconds(), 1) // a long interval, because this process got no CPU, must not cause a jump
		r.limits[d] = min(r.limits[d]*(1+growth*seconds), r.max[d])
		unused = unused && (r.limits[d] >= r.max[d] || r.limits[d] > 2*highest[d])
	}
	if unused && r.calm >= openAfter {
		r.removeLimits()
	}
}

func (r *regulator) removeLimits() {
	r.phase, r.limits, r.calm, r.running = phaseFree, r.max, 0, 0
}

// isSlowing reports whether there are limits because of the Pods. A measurement that began without limits is too short
// to count.
func (r *regulator) isSlowing() bool {
	return r.phase == phaseLimited || r.phase == phaseMeasuring && !r.wasFree
}

package yield

import "time"

const (
	// measureShare is the share of the rate that continues during a measurement. It is not 0, because a connection that
	// waits for a limiter does not wake up when the limit rises. With a limit of 0, it would sleep longer than the
	// measurement takes.
	measureShare = 1. / 8
	// settleSamples are ignored at the start of a measurement, because bytes that were sent before still arrive.
	// The following measureSamples are used.
	settleSamples, measureSamples = 1, 3
	// measureAgain is the time between two measurements while the Pods stall a lot by themselves. A measurement costs
	// most of a second's transfer, which is 3 % of half a minute.
	measureAgain = 30 * time.Second
	// measureSoon is the time after which there may be another measurement if the limits have fallen to a quarter since
	// the last one. The Pods' own stalls have probably grown.
	measureSoon = 5 * time.Second
	// maxOwn limits the Pods' own stalls, so that something remains to be measured above them. If Pods stall nearly
	// always, the stalls cannot be attributed to a transfer, so the transfer continues.
	maxOwn = 0.9
)

// measurement is how a regulator finds out which stalls are the Pods' own: it reduces the transfers for a second and
// compares.
type measurement struct {
	before         Stalls // smoothed stalls before the measurement
	resume         rates  // limits before the measurement, but not more than the actual rates
	wasFree        bool   // there were no limits before
	samples        int    // so far
	sum            Stalls // of the samples that count
	sinceMeasured  time.Duration
	measured       bool  // there was a measurement
	limitsMeasured rates // limits after the last measurement
}

func (r *regulator) startMeasurement() {
	r.wasFree = r.phase == phaseFree
	r.before, r.resume = r.smoothed, r.capped()
	r.phase, r.samples, r.sum = phaseMeasuring, 0, Stalls{}
	for d := range r.limits {
		r.limits[d] = max(r.resume[d]*measureShare, min(r.floor, r.max[d]))
	}
}

// cancelMeasurement ends a measurement because transfers have no limit now. The stalls that they cause would look like
// the Pods' own.
func (r *regulator) cancelMeasurement() {
	r.phase, r.limits = phaseLimited, r.resume
	if r.wasFree {
		r.removeLimits()
	}
}

// addMeasurement adds a sample, and sets the limits if it was the last sample of the measurement.
func (r *regulator) addMeasurement(s sample) {
	r.samples++
	if r.samples <= settleSamples {
		return
	}
	for i := range r.sum {
		r.sum[i] += s.stalls[i]
	}
	if r.samples < settleSamples+measureSamples {
		return
	}
	r.measured, r.sinceMeasured = true, 0
	for i := range r.own {
		r.own[i] = ownStalls(r.before[i], r.sum[i]/measureSamples)
	}
	r.limits, r.limitsMeasured = r.resume, r.resume
	r.phase = phaseLimited
	load, cause := r.load(r.before)
	r.smoothed = r.own // the old samples have been taken into account
	switch {
	case load > 1:
		r.cause = cause
		r.lower(load)
	case r.wasFree:
		r.removeLimits()
	}
}

// ownStalls returns how much the Pods stall without a transfer, from the stalls before and during a measurement. The
// transfer at measureShare of its rate still causes some of them, in proportion to its rate.
//
// Example: the Pods stall 0.40 of the time before, and 0.12 during the measurement. Then 0.04 of that is caused by the
// transfer, and their own stalls are 0.08.
func ownStalls(before, during float64) float64 {
	caused := max(0, before-during) * measureShare / (1 - measureShare)
	return min(max(0, during-caused), maxOwn)
}

// learnOwnStalls updates the estimate of the Pods' own stalls. While almost nothing is transferred, all stalls are
// their own. Otherwise their own stalls are at most the current ones.
func (r *regulator) learnOwnStalls(stalls Stalls, quiet bool) {
	for i := range r.own {
		if quiet || r.smoothed[i] < r.own[i] {
			r.own[i] = min(r.own[i]+0.1*(stalls[i]-r.own[i]), maxOwn)
		}
	}
}

// hasOwnStalls reports whether the Pods stall more than the target by themselves.
func (r *regulator) hasOwnStalls() bool {
	for i := range r.own {
		if r.own[i] > r.targets[i] {
			return true
		}
	}
	return false
}

package yield

import (
	"math/rand/v2"
	"time"
)

const (
	// leastShare is the share of time in which transfers run, however much the Pods stall. The manual promises a quarter
	// of the speed. The rest is a margin for the moments that connections need after each pause.
	leastShare = 1. / 3
	// trialShare is the share of time in which transfers run while Pods stall, and no trial has shown that transfers
	// are the cause. The trials take the rest.
	trialShare = 7. / 8
	// shortSlice is a part of the interval: 83 ms. That is long enough for a disk to finish what it was given before a
	// pause. Transfers that are slowed down get slices of twice that length, because the network fills the sockets'
	// buffers for the first 0.1 s of a pause. With still longer ones, a neighbour could mistake a pause for a failure.
	shortSlice, longSlice = 1. / 3, 2. / 3
	// quietRate is 1 MiB/s. Slower transfers take less than 1 % of a CPU. If they are that slow for quietTime, in which
	// they were not paused, there is nothing to slow down.
	quietRate, quietTime = 1 << 20, time.Second
	// smoothTime is the time over which stalls and speeds are averaged.
	smoothTime = 2 * time.Second
)

// direction is one kind of transfer. Each has its own limiter.
type direction int

const (
	download direction = iota
	upload
	background
	directions
)

// rates are bytes per second, by direction.
type rates [directions]float64

// slice is a time in which transfers either run or pause.
type slice struct {
	length time.Duration
	paused bool
	trial  half
}

// half says which part of a trial a slice is. A trial is two slices in a row, one of which is paused.
type half int

const (
	noTrial half = iota
	firstHalf
	secondHalf
)

// sample is what happened in one slice.
type sample struct {
	elapsed time.Duration // can be longer than the slice
	pods    []*pod
	moved   rates   // by the transfers that may be paused
	starved float64 // the share of the time in which this process has waited for a CPU
}

// regulator decides in which slices transfers pause. It uses no clock and no files. It is not safe for concurrent use.
type regulator struct {
	targets  Stalls
	interval time.Duration
	random   *rand.Rand

	current slice
	share   float64       // of the time in which transfers should run
	owed    time.Duration // how much longer they should have run so far; negative if they have run too long
	quiet   time.Duration // for how long transfers have run below quietRate
	starved float64       // the average of sample.starved while transfers run

	// These are only reported.
	speeds rates    // smoothed, with their pauses
	cause  Resource // of the last slowdown
}

func newRegulator(targets Stalls, interval time.Duration, random *rand.Rand) *regulator {
	return &regulator{
		targets: targets, interval: interval, random: random,
		current: slice{length: interval}, share: 1, quiet: quietTime,
	}
}

// step takes the sample of the current slice, and returns the next slice.
func (r *regulator) step(s sample) slice {
	weight := min(float64(s.elapsed)/float64(smoothTime), 1)
	for d, rate := range s.moved {
		r.speeds[d] += weight * (rate - r.speeds[d])
	}
	ran := s.elapsed
	if r.current.paused {
		ran = max(0, s.elapsed-r.current.length) // a pause ends in time, even if its sample is late
	} else {
		r.addRunning(s, weight)
	}
	for _, p := range s.pods {
		switch {
		case r.current.trial != noTrial:
			p.addHalf(r.current)
		case r.share == 1:
			p.forget()
		}
	}
	// Time that transfers got beyond their share is forgiven, so that no late sample leads to long pauses.
	r.owed = max(r.owed+scale(s.elapsed, r.share)-ran, -r.interval)
	r.chooseShare(s.pods)
	r.current = r.nextSlice()
	return r.current
}

// addRunning adds the sample of a slice without a pause.
func (r *regulator) addRunning(s sample, weight float64) {
	for _, p := range s.pods {
		p.addRunning(weight)
	}
	r.starved += weight * (s.starved - r.starved)
	r.quiet += s.elapsed
	if s.moved[download]+s.moved[upload]+s.moved[background] > quietRate {
		r.quiet = 0
	}
}

// chooseShare sets the share that keeps the stalls that transfers cause at the targets. Example: a Pod waits for the CPU
// 6 % more of the time while transfers run, and the target is 3 %. Transfers then run half of the time.
func (r *regulator) chooseShare(pods []*pod) {
	r.share = 1
	if r.quiet >= quietTime {
		return
	}
	for _, p := range pods {
		for i, target := range r.targets {
			if p.running[i] <= target {
				continue // transfers cannot cause more stalls than there are
			}
			r.share = min(r.share, trialShare)
			if caused := p.effects[i].atLeast(); caused*r.share > target {
				r.share, r.cause = target/caused, Resource(i)
			}
		}
	}
	// Waiting for a CPU is not running. Otherwise, Pods that take half of the CPU would leave a sixth of the speed.
	r.share = max(r.share, min(leastShare/(1-r.starved), trialShare))
}

// nextSlice returns the slice after the current one. Transfers run in half of a trial. The slices between two trials
// make up the difference to the share.
func (r *regulator) nextSlice() slice {
	length := scale(r.interval, shortSlice)
	if r.isSlowing() {
		length = scale(r.interval, longSlice)
	}
	switch {
	case r.current.trial == firstHalf:
		return slice{length: r.current.length, paused: !r.current.paused, trial: secondHalf}
	case r.share == 1:
		r.owed = 0
		return slice{length: r.interval}
	case r.owed > scale(length, (1-r.share)/2):
		return slice{length: length}
	case r.owed < -scale(length, r.share/2) && r.current.trial == secondHalf:
		return slice{length: length, paused: true}
	}
	// In a fixed order, stalls with a rhythm of their own could always fall into the same half.
	return slice{length: length, paused: r.random.IntN(2) == 0, trial: firstHalf}
}

// isSlowing reports whether transfers pause more than the trials need.
func (r *regulator) isSlowing() bool { return r.share < trialShare }

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }

package yield

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// pattern returns for how many of the seconds from `from` to `to` a Pod stalls by itself.
type pattern func(from, to float64) float64

func steady(share float64) pattern {
	return func(from, to float64) float64 { return share * (to - from) }
}

// bursts stalls for `length` seconds of each period. With a period of 0.1, that is a Pod that hits its CPU limit.
func bursts(period, length float64) pattern {
	total := func(t float64) float64 {
		periods := math.Floor(t / period)
		return periods*length + min(t-periods*period, length)
	}
	return func(from, to float64) float64 { return total(to) - total(from) }
}

// uneven stalls for a share of the time that is drawn anew after `hold` seconds.
func uneven(random *rand.Rand, mean, deviation, hold float64) pattern {
	var share, until float64
	return func(from, to float64) float64 {
		if from >= until {
			share, until = min(max(mean+deviation*random.NormFloat64(), 0), 1), from+hold
		}
		return share * (to - from)
	}
}

func between(random *rand.Rand, low, high float64) float64 { return low + random.Float64()*(high-low) }

func randomPattern(random *rand.Rand) pattern {
	switch random.IntN(5) {
	case 0:
		return steady(between(random, 0, 0.9))
	case 1:
		period := between(random, 0.05, 5)
		return bursts(period, period*between(random, 0.02, 0.6))
	case 2: // in step with the slices, the trials, or the CPU limit
		period := []float64{1. / 12, 1. / 6, 1. / 4, 2. / 3, 0.1, 1}[random.IntN(6)]
		return bursts(period, period*between(random, 0.05, 0.6))
	case 3:
		return uneven(random, between(random, 0, 0.5), between(random, 0.02, 0.2), 0)
	}
	return uneven(random, between(random, 0, 0.5), between(random, 0.02, 0.3), between(random, 0.1, 30))
}

// simulatedPod stalls by its pattern, and `caused` more of the time in which a transfer runs.
type simulatedPod struct {
	pod
	resource Resource
	own      pattern
	caused   float64
}

// transfer wants to run for some seconds. Its free speed is in bytes per second, and a tenth of that during slowStart.
type transfer struct {
	direction                 direction
	seconds, speed, slowStart float64
}

// outcome is what a transfer has got, as shares of its free speed.
type outcome struct {
	share, worstMinute float64
	slowed             float64 // the share of time in which the regulator has reported a slowdown
	longestPause       time.Duration
}

// simulation runs the real regulator in virtual time.
type simulation struct {
	*regulator
	pods []*simulatedPod
	late func() time.Duration // by how much a sample is late
	busy float64              // the share of its time that the peer waits for a CPU
	now  float64              // in seconds
}

func newSimulation(seed uint64, pods ...*simulatedPod) *simulation {
	r := newRegulator(DefaultTargets(), DefaultInterval, rand.New(rand.NewPCG(seed, 1)))
	return &simulation{regulator: r, pods: pods, late: func() time.Duration { return 0 }}
}

// run lets the time of a transfer pass. One without a speed is an idle time.
func (s *simulation) run(t transfer) outcome {
	type totals struct{ at, got, free float64 }
	var sum totals
	history, minuteAgo := []totals{sum}, 0
	out := outcome{worstMinute: 1}
	var paused time.Duration
	var pods []*pod
	for _, p := range s.pods {
		pods = append(pods, &p.pod)
	}
	for sum.at < t.seconds {
		now := sample{elapsed: s.current.length + s.late(), pods: pods}
		seconds := now.elapsed.Seconds()
		ran := seconds
		switch {
		case s.current.paused:
			ran = max(0, seconds-(s.current.length+pauseGrace).Seconds())
			paused += s.current.length
		case paused > 0: // the grace, and a connection needs a moment to start again
			ran -= (pauseGrace + 5*time.Millisecond).Seconds()
			out.longestPause, paused = max(out.longestPause, paused), 0
		}
		speed := t.speed
		if sum.at < t.slowStart {
			speed /= 10
		}
		now.starved = s.busy * ran / seconds
		now.moved[t.direction] = speed * ran * (1 - s.busy) / seconds
		for _, p := range s.pods {
			stalled := p.own(s.now, s.now+seconds)
			if speed > 0 {
				stalled += p.caused * ran
			}
			p.stalls[p.resource] = min(stalled/seconds, 1)
		}
		s.now += seconds
		sum = totals{sum.at + seconds, sum.got + now.moved[t.direction]*seconds, sum.free + speed*seconds}
		history = append(history, sum)
		for ; sum.at-history[minuteAgo].at >= 60; minuteAgo++ {
			out.worstMinute = min(out.worstMinute, (sum.got-history[minuteAgo].got)/(sum.free-history[minuteAgo].free))
		}
		if s.step(now); s.isSlowing() {
			out.slowed += seconds / t.seconds
		}
	}
	out.share = sum.got / sum.free
	return out
}

// TestHistories: whatever has happened before, a transfer gets a quarter of its free speed, and in no minute less than
// a fifth. If the stalls do not depend on it, it gets at least 80 % in the hour.
func TestHistories(t *testing.T) {
	t.Parallel()
	histories := tier.Pick(100, 1000)
	if testing.Short() {
		histories = 50
	}
	worst := outcome{share: 1, worstMinute: 1}
	worstIndependent, sumIndependent := 1., 0.
	for seed := range uint64(histories) {
		independent := seed%2 == 0
		random := rand.New(rand.NewPCG(seed, 2))
		s := randomNode(random, seed, independent)
		var got, wanted float64
		for n := 0; s.now < 3600; n++ {
			s.run(transfer{seconds: between(random, 0, 200) * float64(random.IntN(2))})
			next := transfer{
				direction: direction(random.IntN(int(directions))), seconds: between(random, 5, 600),
				speed: mib * math.Pow(10, between(random, 0, 4)), slowStart: between(random, 0, 10) * float64(random.IntN(2)),
			}
			next.seconds += next.slowStart // otherwise, a single slice could have most of its bytes
			if n < 2 && seed%4 < 2 {
				next.direction = []direction{upload, download}[n]
			}
			out := s.run(next)
			if out.share < 1./4 || out.worstMinute < 1./5 || out.longestPause > 2*DefaultInterval {
				t.Errorf("seed %d, transfer %d (%+v): %+v", seed, n, next, out)
			}
			got, wanted = got+out.share*next.seconds, wanted+next.seconds
			worst.share, worst.worstMinute = min(worst.share, out.share), min(worst.worstMinute, out.worstMinute)
		}
		if !independent {
			continue
		}
		if got/wanted < 0.8 {
			t.Errorf("seed %d: transfers get %.2f of their speed, although they cause no stalls", seed, got/wanted)
		}
		worstIndependent, sumIndependent = min(worstIndependent, got/wanted), sumIndependent+got/wanted
	}
	t.Logf("%d histories: worst transfer %.3f, worst minute %.3f. With independent stalls: mean %.3f, worst hour %.3f",
		histories, worst.share, worst.worstMinute, sumIndependent/float64(histories/2), worstIndependent)
}

// randomNode returns a node with up to four Pods. On some nodes, the peer is sometimes short of CPU.
func randomNode(random *rand.Rand, seed uint64, independent bool) *simulation {
	s := newSimulation(seed)
	for range 1 + random.IntN(4) {
		p := &simulatedPod{resource: Resource(random.IntN(int(resources))), own: randomPattern(random)}
		if !independent {
			p.caused = between(random, 0, 0.6)
		}
		s.pods = append(s.pods, p)
	}
	if random.IntN(3) == 0 {
		s.late = func() time.Duration {
			if random.IntN(100) == 0 {
				return time.Duration(random.Int64N(int64(2 * time.Second)))
			}
			return time.Duration(random.Int64N(int64(10 * time.Millisecond)))
		}
	}
	return s
}

// TestShares: the share of its speed that a download settles at, after an upload and an idle time.
func TestShares(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 3))
	noisy := func(mean, deviation float64) *simulatedPod {
		return &simulatedPod{own: uneven(random, mean, deviation, 0)}
	}
	var crowd []*simulatedPod
	for range 110 {
		crowd = append(crowd, noisy(0.3, 0.1))
	}
	for name, c := range map[string]struct {
		pods        []*simulatedPod
		least, most float64
	}{
		"no Pods":                       {nil, 1, 1},
		"stalls below the target":       {[]*simulatedPod{{own: steady(0.01), caused: 0.01}}, 1, 1},
		"60 ms once a second":           {[]*simulatedPod{{own: bursts(1, 0.06)}}, 0.85, 0.9},
		"a CPU limit":                   {[]*simulatedPod{{own: bursts(0.1, 0.05)}}, 0.85, 0.9},
		"10 % ± 5":                      {[]*simulatedPod{noisy(0.1, 0.05)}, 0.85, 0.9},
		"30 % ± 10":                     {[]*simulatedPod{noisy(0.3, 0.1)}, 0.85, 0.9},
		"110 Pods with 30 % ± 10":       {crowd, 0.85, 0.9},
		"the download causes 8 %":       {[]*simulatedPod{{own: steady(0), caused: 0.08}}, 0.4, 0.6},
		"the download causes 40 %":      {[]*simulatedPod{{own: steady(0), caused: 0.4}}, 0.25, 0.35},
		"it causes waits for the disk":  {[]*simulatedPod{{resource: IO, own: steady(0.2), caused: 0.3}}, 0.25, 0.35},
		"it adds 30 % to uneven stalls": {[]*simulatedPod{{own: uneven(random, 0.3, 0.1, 0), caused: 0.3}}, 0.25, 0.35},
		"another Pod stalls much more":  {[]*simulatedPod{noisy(0.7, 0.1), {own: steady(0), caused: 0.2}}, 0.25, 0.35},
	} {
		s := newSimulation(1, c.pods...)
		s.run(transfer{direction: upload, seconds: 10, speed: 16 * mib})
		s.run(transfer{seconds: 15})
		s.run(transfer{seconds: 30, speed: 5000 * mib, slowStart: 3})
		out := s.run(transfer{seconds: 300, speed: 5000 * mib})
		if out.share < c.least || out.share > c.most || c.least > 0.8 && out.slowed > 0 {
			t.Errorf("%s: %+v, want %v to %v", name, out, c.least, c.most)
		}
	}
}

// TestStarvedPeer: pauses do not take the rest of a transfer's quarter if Pods take its CPU, too.
func TestStarvedPeer(t *testing.T) {
	for _, busy := range []float64{0, 0.2, 0.4, 0.6, 0.7} {
		s := newSimulation(1, &simulatedPod{own: steady(0), caused: 0.4})
		s.busy = busy
		s.run(transfer{seconds: 30, speed: 500 * mib})
		if out := s.run(transfer{seconds: 300, speed: 500 * mib}); out.share < 1./4 || out.share > 0.35 {
			t.Errorf("a peer that waits %.1f of the time for a CPU: %+v", busy, out)
		}
	}
}

// TestReaction: a transfer that harms a Pod is slowed down within seconds, and the pauses end with their reason.
func TestReaction(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			p := &simulatedPod{resource: Memory, own: steady(0.1), caused: 0.4}
			s := newSimulation(seed, p)
			expect := func(when string, next transfer, want float64) {
				t.Helper()
				if s.run(next); s.share != want {
					t.Errorf("%v s %s, the share is %.2f, want %.2f", next.seconds, when, s.share, want)
				}
			}
			expect("after the start of a slow transfer", transfer{seconds: 600, speed: quietRate / 2}, 1)
			expect("after the start of a fast one", transfer{seconds: 10, speed: 100 * mib}, leastShare)
			if s.cause != Memory {
				t.Errorf("the cause is %v", s.cause)
			}
			expect("after its end", transfer{seconds: 4}, 1)
			expect("after the start of the next one", transfer{seconds: 600, speed: 100 * mib}, leastShare)
			p.caused = 0
			expect("after it has stopped causing stalls", transfer{seconds: 75, speed: 100 * mib}, trialShare)
			p.own = steady(0)
			expect("after the last stall", transfer{seconds: 6, speed: 100 * mib}, 1)
		})
	}
}

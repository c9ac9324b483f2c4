package yield

import (
	"math"
	"testing"
	"time"
)

const mib = 1 << 20

// machine simulates a node for a regulator. It has a transfer that uses all of its limit, and Pods. The Pods stall by
// themselves, and more if the transfer exceeds a rate.
type machine struct {
	*regulator
	demand float64 // rate of the download without a limit
	own    float64 // share of the time in which the Pods stall without a transfer
	free   float64 // rate that does not disturb the Pods
	full   float64 // rate above free at which the Pods stall all the time

	awaited bool // a Pod waits for the transfer, so it has no limit
}

func newMachine(limit rates) *machine {
	return &machine{
		regulator: newRegulator(DefaultTargets(), limit, floorRate),
		demand:    500 * mib, free: 100 * mib, full: 500 * mib,
	}
}

func unlimited() rates { return rates{Unlimited, Unlimited, Unlimited} }

// rate returns the current rate of the download.
func (m *machine) rate() float64 {
	if m.awaited {
		return m.demand
	}
	return min(m.demand, m.limits[download])
}

func (m *machine) stalls() float64 {
	ours := max(0, m.rate()-m.free) / m.full
	return min(1, m.own+(1-m.own)*ours)
}

// run simulates the time d.
func (m *machine) run(d time.Duration) {
	for range int(d / DefaultInterval) {
		m.step(sample{elapsed: DefaultInterval, stalls: Stalls{CPU: m.stalls()}, moved: rates{download: m.rate()}, awaited: m.awaited})
	}
}

// mean simulates the time d, and returns the mean rate and the mean stalls.
func (m *machine) mean(d time.Duration) (speed, stalls float64) {
	n := int(d / DefaultInterval)
	for range n {
		speed += m.rate() / float64(n)
		stalls += m.stalls() / float64(n)
		m.run(DefaultInterval)
	}
	return speed, stalls
}

func TestNoStalls(t *testing.T) {
	m := newMachine(rates{200 * mib, Unlimited, Unlimited})
	m.free = 1000 * mib
	m.run(time.Minute)
	if m.phase != phaseFree || m.limits != m.max {
		t.Errorf("limits %v in phase %d without a stall", m.limits, m.phase)
	}
}

// TestFindsTheRate: the limit settles near the rate that does not disturb the Pods.
func TestFindsTheRate(t *testing.T) {
	m := newMachine(unlimited())
	m.demand = 300 * mib
	m.run(15 * time.Second)
	speed, stalls := m.mean(time.Minute)
	target := DefaultTargets()[CPU]
	if stalls > 1.2*target {
		t.Errorf("the pods stall %.3f of the time, the target is %.3f", stalls, target)
	}
	if speed < 0.75*m.free {
		t.Errorf("the rate is %.0f MiB/s, and %.0f would not disturb the Pods", speed/mib, m.free/mib)
	}
	if m.phase == phaseFree || m.cause != CPU {
		t.Errorf("phase %d, cause %s", m.phase, m.cause)
	}
}

// TestFirstReaction: a transfer that disturbs the Pods has at most half of its rate after a second and a half.
func TestFirstReaction(t *testing.T) {
	m := newMachine(unlimited())
	m.run(1500 * time.Millisecond)
	if m.rate() > m.demand/2 {
		t.Errorf("%.0f MiB/s after 1.5 s", m.rate()/mib)
	}
}

// TestReactionAfterAwaited: stalls while a Pod waited for the transfer do not count as the Pods' own.
func TestReactionAfterAwaited(t *testing.T) {
	m := newMachine(unlimited())
	m.awaited = true
	m.run(20 * time.Second)
	m.awaited = false
	m.run(1500 * time.Millisecond)
	if m.rate() > m.demand/2 {
		t.Errorf("%.0f MiB/s after 1.5 s", m.rate()/mib)
	}

	m = newMachine(unlimited())
	m.own, m.free, m.awaited = 0.3, 1000*mib, true
	m.run(20 * time.Second)
	m.awaited = false
	m.run(10 * time.Second)
	if speed, _ := m.mean(time.Minute); speed < 0.8*m.demand {
		t.Errorf("%.0f MiB/s beside pods that stall on their own", speed/mib)
	}
}

// TestOwnStallsDoNotSlow: Pods that stall in any case do not slow down the transfer.
func TestOwnStallsDoNotSlow(t *testing.T) {
	m := newMachine(unlimited())
	m.own, m.free = 0.3, 1000*mib
	m.run(10 * time.Second)
	speed, _ := m.mean(2 * time.Minute)
	// A measurement every half minute costs about 3 %.
	if speed < 0.93*m.demand {
		t.Errorf("%.0f MiB/s beside pods that stall on their own, %.0f could be", speed/mib, m.demand/mib)
	}
	if m.regulator.own[CPU] < 0.2 {
		t.Errorf("the Pods' own stalls are measured as %.2f", m.regulator.own[CPU])
	}
}

// TestOwnAndCausedStalls: the Pods stall by themselves, and more because of the transfer.
func TestOwnAndCausedStalls(t *testing.T) {
	m := newMachine(unlimited())
	m.own = 0.2
	m.run(15 * time.Second)
	speed, stalls := m.mean(time.Minute)
	if stalls > m.own+0.1 || speed < 0.6*m.free || speed > 2*m.free {
		t.Errorf("%.0f MiB/s, the Pods stall %.2f of the time, and %.2f without the transfer; %.0f MiB/s would not disturb them",
			speed/mib, stalls, m.own, m.free/mib)
	}
}

// TestKeepsAShare: a transfer keeps a share of its rate although the Pods stall all the time because of it.
func TestKeepsAShare(t *testing.T) {
	m := newMachine(unlimited())
	m.free, m.full = 0, mib
	m.demand = 20 * mib // the transfer starts slowly
	m.run(2 * time.Second)
	m.demand = 400 * mib
	m.run(2 * freeAgain)
	speed, _ := m.mean(freeAgain)
	if speed < 0.95*leastShare*m.demand || speed > 1.2*leastShare*m.demand {
		t.Errorf("%.0f MiB/s are left of %.0f", speed/mib, m.demand/mib)
	}
}

func TestNeverBelowTheFloor(t *testing.T) {
	m := newMachine(rates{Unlimited, 100 << 10, Unlimited})
	m.free, m.full = 0, mib
	m.run(time.Minute)
	want := rates{floorRate, 100 << 10, floorRate}
	for d, limit := range m.limits {
		if limit < want[d] {
			t.Errorf("direction %d is limited to %.0f bytes/s, its floor is %.0f", d, limit, want[d])
		}
	}
}

func TestNeverAboveTheConfiguredLimit(t *testing.T) {
	m := newMachine(rates{150 * mib, 20 * mib, Unlimited})
	for range 240 {
		m.run(DefaultInterval)
		if m.limits[download] > m.max[download] || m.limits[upload] > m.max[upload] {
			t.Fatalf("limits %v above %v", m.limits, m.max)
		}
	}
}

// TestBackgroundIsSlowedMost: background work gets a lower limit than a download.
func TestBackgroundIsSlowedMost(t *testing.T) {
	c := newRegulator(DefaultTargets(), unlimited(), floorRate)
	moved := rates{100 * mib, 100 * mib, 100 * mib}
	for range 40 {
		for d := range moved {
			moved[d] = min(100*mib, c.limits[d])
		}
		stalls := Stalls{}
		if moved.sum() > 150*mib {
			stalls[IO] = 0.3
		}
		c.step(sample{elapsed: DefaultInterval, stalls: stalls, moved: moved})
	}
	if c.limits[background] >= c.limits[download] || c.cause != IO {
		t.Errorf("limits %v, cause %s", c.limits, c.cause)
	}
}

// TestLimitsAreRemoved: when the Pods do not stall any more, the limits rise step by step, and are then removed.
func TestLimitsAreRemoved(t *testing.T) {
	m := newMachine(unlimited())
	m.run(20 * time.Second)
	limited := m.rate()
	m.free = 1000 * mib
	m.run(time.Second)
	if m.rate() > 2*limited {
		t.Errorf("from %.0f to %.0f MiB/s in a second", limited/mib, m.rate()/mib)
	}
	m.run(2 * time.Minute)
	if m.phase != phaseFree || m.limits != m.max {
		t.Errorf("phase %d, limits %v two minutes after the last stall", m.phase, m.limits)
	}
}

// TestNoTransfer: Pods stall while there is no transfer.
func TestNoTransfer(t *testing.T) {
	m := newMachine(unlimited())
	m.demand, m.own = 0, 0.5
	m.run(time.Minute)
	if m.phase != phaseFree {
		t.Errorf("phase %d on a node that transfers nothing", m.phase)
	}
	if m.regulator.own[CPU] < 0.45 {
		t.Errorf("the Pods' own stalls are measured as %.2f, and are 0.5", m.regulator.own[CPU])
	}
}

// TestLongSample: a sample that took long, because this process got no CPU, does not make the limit jump.
func TestLongSample(t *testing.T) {
	m := newMachine(unlimited())
	m.run(20 * time.Second)
	before := m.limits[download]
	m.step(sample{elapsed: time.Hour, moved: rates{download: m.rate()}})
	if m.limits[download] > 1.5*before {
		t.Errorf("from %.0f to %.0f MiB/s in one sample", before/mib, m.limits[download]/mib)
	}
}

func TestOwnStalls(t *testing.T) {
	for _, c := range []struct{ before, during, want float64 }{
		{0.40, 0.12, 0.08}, // the example in the comment
		{0.40, 0.40, 0.40}, // the transfer causes nothing
		{0.40, 0.05, 0},    // the transfer causes everything
		{0.20, 0.30, 0.30}, // the Pods began to stall more
		{1, 1, maxOwn},
	} {
		if got := ownStalls(c.before, c.during); math.Abs(got-c.want) > 1e-9 {
			t.Errorf("%.2f before and %.2f during the measurement: %.3f, want %.2f", c.before, c.during, got, c.want)
		}
	}
}

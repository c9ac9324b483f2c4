package layers

import (
	"testing"
	"time"
)

// TestLinkShare runs a leader and another download for ten minutes. On a full link, the other one takes nine tenths.
func TestLinkShare(t *testing.T) {
	const mib, step, total = 1 << 20, 200 * time.Millisecond, 10 * time.Minute
	steady := func(rate float64) func(time.Duration) float64 {
		return func(time.Duration) float64 { return rate }
	}
	for name, c := range map[string]struct {
		link   float64                     // bytes per second
		source func(time.Duration) float64 // the rate at which the leader's bytes are offered
		burst  int64                       // its bytes are counted in these units
		// The least shares: of the bytes that the leader would get alone, and of the time in which the other one runs.
		leader, other float64
	}{
		"the link is the limit":     {100 * mib, steady(1000 * mib), 1, 0.97, 0},
		"a slow link is the limit":  {mib, steady(1000 * mib), 512 << 10, 0.95, 0},
		"the leader needs half":     {100 * mib, steady(50 * mib), 1, 0.97, 0},
		"a slow source":             {100 * mib, steady(mib), 1, 0.99, 0.8},
		"a trickle of whole pieces": {100 * mib, steady(14 << 10), 512 << 10, 0.99, 0.6},
		"nothing arrives":           {100 * mib, steady(0), 1, 0, 0.8},
		"the source becomes fast": {100 * mib, func(at time.Duration) float64 {
			if at < 3*time.Minute {
				return mib
			}
			return 1000 * mib
		}, 1, 0.95, 0.2},
		"the source becomes slow": {100 * mib, func(at time.Duration) float64 {
			if at < 3*time.Minute {
				return 1000 * mib
			}
			return mib
		}, 1, 0.95, 0.4},
	} {
		var s LinkTrial
		var got, alone float64
		var shared time.Duration
		for at := time.Duration(0); at < total; at += step {
			rate := min(c.source(at), c.link)
			alone += rate * step.Seconds()
			if s.HasRoom(int64(got)/c.burst*c.burst, time.Unix(0, 0).Add(at)) {
				if at < MinHold {
					t.Fatalf("%s: the link is shared after %v", name, at)
				}
				rate, shared = min(rate, c.link/10), shared+step
			}
			got += rate * step.Seconds()
		}
		if got < c.leader*alone || shared.Seconds() < c.other*total.Seconds() {
			t.Errorf("%s: the leader got %.0f of %.0f bytes, and the other one ran for %v", name, got, alone, shared)
		}
	}
}

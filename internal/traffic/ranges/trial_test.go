package ranges

import (
	"math/rand/v2"
	"testing"
	"time"
)

// rates are bytes in a step of 10 ms: of the other nodes, and of the node's own link or limit.
type rates func(at time.Duration) (nodes, link float64)

func steadily(nodes, link float64) rates {
	return func(time.Duration) (float64, float64) { return nodes, link }
}

// inSlices returns 1 for 30 % of the time, and 0 in pauses of the given length.
func inSlices(at, pause time.Duration) float64 {
	if at%(pause*10/7) < pause {
		return 0
	}
	return 1
}

// preload runs a Trial as package swarm does, beside an idle mirror that answers after `delay`. It returns the bytes
// from `from` to `to`: those of the mirror, all, and as many as the link allows.
func preload(r rates, delay, from, to time.Duration) (fromMirror, all, possible float64) {
	trial := Trial{Preload: true}
	var mirror, nodes float64
	var offAt time.Duration
	for at := time.Duration(0); at < to; at += 10 * time.Millisecond {
		isUsing, isDue := trial.Needs(start.Add(at))
		if !isUsing && !isDue || !trial.UseMirror(int64(mirror), int64(nodes), start.Add(at)) {
			offAt = at
		}
		others, link := r(at)
		n, m := min(others, link), 0.0
		if at-offAt > delay {
			n = min(others, link/2)
			m = link - n
		}
		mirror, nodes = mirror+m, nodes+n
		if at >= from {
			fromMirror, all, possible = fromMirror+m, all+m+n, possible+link
		}
	}
	return fromMirror, all, possible
}

func TestPreloadTrial(t *testing.T) {
	const pause = 200 * time.Millisecond
	for name, tt := range map[string]struct {
		rates rates
		delay time.Duration
		gains bool
	}{
		"a holder with a hundredth of the link": {rates: steadily(10, 1000), gains: true},
		"a holder with a third":                 {rates: steadily(330, 1000), gains: true},
		"a distant mirror":                      {rates: steadily(100, 1000), delay: 300 * time.Millisecond, gains: true},
		"a holder that pauses": {
			rates: func(at time.Duration) (float64, float64) { return 1000 * inSlices(at, pause), 1000 }, gains: true,
		},
		"a node that pauses, and a slower holder": {
			rates: func(at time.Duration) (float64, float64) { return 10, 1000 * inSlices(at, pause) }, gains: true,
		},
		"the holders fill the link":    {rates: steadily(1000, 1000)},
		"the mirror would gain a half": {rates: steadily(670, 1000)},
		"the node itself pauses": {
			rates: func(at time.Duration) (float64, float64) { return 1000, 1000 * inSlices(at, pause) },
		},
	} {
		fromMirror, all, possible := preload(tt.rates, tt.delay, 0, 5*time.Minute)
		if tt.gains && all < 0.9*possible {
			t.Errorf("%s: the node gets %.2f of its link's rate", name, all/possible)
		}
		if !tt.gains && fromMirror > 0.02*all {
			t.Errorf("%s: the mirror sends %.3f of the bytes", name, fromMirror/all)
		}
	}
}

// Whatever a Trial has measured before, it has the right choice soon after maxHold.
func TestPreloadTrialLeavesEveryWrongChoice(t *testing.T) {
	const change = 2 * time.Minute
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 1))
		pause := time.Duration(50+random.IntN(150)) * time.Millisecond
		holder := []float64{10, 300, 1000}[seed%3]
		var nodes, link float64
		history := func(at time.Duration) (float64, float64) {
			if at >= change && seed%2 == 0 {
				return holder, 1000 * inSlices(at, pause)
			}
			if at >= change {
				return holder, 1000
			}
			if random.IntN(300) == 0 {
				nodes, link = float64(random.IntN(4)*random.IntN(1000)), float64(random.IntN(3000))
			}
			return nodes, link
		}
		settled := change + maxHold + 5*time.Second
		fromMirror, all, possible := preload(history, 0, settled, settled+2*time.Minute)
		if all < 0.9*possible || holder == 1000 && fromMirror > 0.02*all {
			t.Errorf("seed %d: the node gets %.2f of its rate, and %.3f of that from the mirror", seed, all/possible, fromMirror/all)
		}
	}
}

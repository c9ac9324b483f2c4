package readahead

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// simulatedUpstream reads from an upstream in virtual time.
type simulatedUpstream struct {
	*Tuner
	now       time.Time
	noise     *rand.Rand
	swing     float64       // by what part the rate is off at most, for 160 ms at a time
	bytes     float64       // in all
	streaming time.Duration // the sum of all streams' times
	parallel  time.Duration // how long there was more than one stream
	rangeTime time.Duration
	open      []time.Time // when the range of each stream ends
}

func simulateUpstream(most int) *simulatedUpstream {
	return &simulatedUpstream{Tuner: NewTuner(Limits{Least: 1, Most: most, Total: most}), now: time.Unix(0, 0), noise: rand.New(rand.NewPCG(1, 2)), rangeTime: 300 * time.Millisecond}
}

// run reads for d. A connection carries each bytes per second, and the link all. Streams begin at once, and end with
// a range, as in the mirror.
func (p *simulatedUpstream) run(d time.Duration, each, all float64) {
	const step = 20 * time.Millisecond
	if len(p.open) == 0 {
		p.CountRunning(1, p.now)
		p.open = append(p.open, p.now.Add(p.rangeTime))
	}
	off := 0.0
	for end := p.now.Add(d); p.now.Before(end); {
		if p.now = p.now.Add(step); p.swing > 0 && p.now.UnixMilli()%160 == 0 {
			off = p.swing * (2*p.noise.Float64() - 1)
		}
		for i := 0; i < len(p.open); i++ {
			if p.now.Before(p.open[i]) {
				continue
			}
			p.CountRunning(-1, p.now)
			if len(p.open) > p.streams() {
				p.open = slices.Delete(p.open, i, i+1)
				i--
				continue
			}
			p.CountRunning(1, p.now)
			p.open[i] = p.now.Add(p.rangeTime)
		}
		for len(p.open) < p.streams() {
			p.CountRunning(1, p.now)
			p.open = append(p.open, p.now.Add(p.rangeTime))
		}
		if len(p.open) > 1 {
			p.parallel += step
		}
		rate := min(float64(len(p.open))*each, all) * (0.9 + 0.2*p.noise.Float64()) * (1 + off)
		p.bytes += rate * step.Seconds()
		p.streaming += time.Duration(len(p.open)) * step
		p.CountBytes(int64(rate*step.Seconds()), p.now)
	}
}

// stop ends all streams.
func (p *simulatedUpstream) stop() {
	for range p.open {
		p.CountRunning(-1, p.now)
	}
	p.open = nil
}

func TestTuner(t *testing.T) {
	const mb = 1e6
	t.Run("the link is the limit", func(t *testing.T) {
		p := simulateUpstream(4)
		p.run(time.Hour, 100*mb, 25*mb)
		if p.PerBlob() != 1 || p.parallel > 20*time.Second {
			t.Errorf("%d streams, %v of an hour with more than one", p.PerBlob(), p.parallel)
		}
	})
	t.Run("each connection is the limit", func(t *testing.T) {
		p := simulateUpstream(4)
		p.run(6*time.Second, 100*mb, 1000*mb)
		if p.PerBlob() != 4 {
			t.Errorf("%d streams", p.PerBlob())
		}
		p.parallel = 0
		p.run(time.Hour, 100*mb, 1000*mb)
		if p.PerBlob() != 4 || p.parallel < time.Hour-time.Second {
			t.Errorf("%d streams after an hour, %v with more than one", p.PerBlob(), p.parallel)
		}
	})
	t.Run("64 streams within seconds", func(t *testing.T) {
		p := simulateUpstream(64)
		p.run(2500*time.Millisecond, 80*mb, 10_000*mb)
		if p.PerBlob() != 64 {
			t.Errorf("%d streams", p.PerBlob())
		}
		p.CountBlobs(4)
		if p.PerBlob() != 16 {
			t.Errorf("each of four blobs has %d streams", p.PerBlob())
		}
	})
	t.Run("the limit changes", func(t *testing.T) {
		p := simulateUpstream(8)
		p.run(time.Minute, 100*mb, 1000*mb)
		p.run(10*time.Minute, 100*mb, 50*mb)
		if p.PerBlob() != 1 {
			t.Errorf("%d streams", p.PerBlob())
		}
		p.run(10*time.Minute, 10*mb, 50*mb)
		if p.PerBlob() < 4 {
			t.Errorf("%d streams again", p.PerBlob())
		}
	})
	t.Run("ranges that take long", func(t *testing.T) {
		p := simulateUpstream(4)
		p.rangeTime = 8 * time.Second
		p.run(time.Second+3*minWindow, mb/2, 1000*mb)
		if p.PerBlob() != 4 {
			t.Errorf("%d streams", p.PerBlob())
		}
		p.run(time.Hour, mb/2, 1000*mb)
		for p.trials.isRunning() { // a trial runs
			p.run(time.Second, mb/2, 1000*mb)
		}
		if p.PerBlob() != 4 {
			t.Errorf("%d streams after an hour", p.PerBlob())
		}
	})
	t.Run("one is allowed", func(t *testing.T) {
		p := simulateUpstream(1)
		p.run(time.Minute, 100*mb, 1000*mb)
		if p.PerBlob() != 1 {
			t.Errorf("%d streams", p.PerBlob())
		}
	})
	t.Run("a trial that did not end", func(t *testing.T) {
		p := simulateUpstream(4)
		p.run(3*minWindow, 100*mb, 1000*mb)
		if p.PerBlob() != 4 {
			t.Fatalf("no trial: %d streams", p.PerBlob())
		}
		p.stop()
		p.now = p.now.Add(time.Minute)
		p.CountRunning(1, p.now)
		if p.PerBlob() != 1 {
			t.Errorf("%d streams", p.PerBlob())
		}
	})
}

// The link carries 15 connections. Three blobs with four each are a fifth too slow, which single windows do not show.
func TestUnevenRatesKeepTheLinkFull(t *testing.T) {
	const each, link, seconds = 5e5, 7.6e6, 300
	for name, start := range map[string]func(Limits) *Tuner{"a mirror": NewTuner, "a node": NewNodeTuner} {
		for seed := range uint64(50) {
			p := simulateUpstream(64)
			p.Tuner, p.noise, p.swing = start(p.limits), rand.New(rand.NewPCG(seed, 2)), 0.3
			p.CountBlobs(3)
			p.run(seconds*time.Second, each, link)
			share, streams := p.bytes/(link*seconds), p.streaming.Seconds()/seconds
			if share < 0.95 || streams > 36 {
				t.Errorf("%s with seed %d has used %.0f %% of the link, with %.0f streams", name, seed, 100*share, streams)
			}
		}
	}
}

func TestTrialPays(t *testing.T) {
	for _, tt := range []struct {
		before, after, added float64
		want                 bool
	}{
		{100, 120, 1, true}, {100, 119, 1, false}, {100, 120, 3, true}, {100, 106, 0.25, true}, {100, 104, 0.25, false},
		{100, 95, -0.5, true}, {100, 94, -0.5, false},
	} {
		if got := trialPays(tt.before, tt.after, tt.added); got != tt.want {
			t.Errorf("%+v: %t", tt, got)
		}
	}
}

func TestNodeTuner(t *testing.T) {
	const mb = 1e6
	for name, tt := range map[string]struct {
		each, all float64
		want      int
	}{
		"each connection is limited":  {10 * mb, 1000 * mb, 32},
		"more would gain only a half": {10 * mb, 30 * mb, 2},
	} {
		p := simulateUpstream(32)
		p.Tuner = NewNodeTuner(Limits{Least: 2, Most: 32, Total: 64})
		if p.run(1200*time.Millisecond, tt.each, tt.all); p.PerBlob() != tt.want {
			t.Errorf("%s: %d streams, want %d", name, p.PerBlob(), tt.want)
		}
	}
}

package fill

import (
	"math/rand/v2"
	"testing"
)

// TestPlan starts, continues and ends ranges at random. No byte is fetched twice, and none is left out.
func TestPlan(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		size, piece := 1+rng.Int64N(500), 1+rng.Int64N(20)
		written := make([]int, size)
		kept := map[int]bool{}
		p := newPlan(size, piece, piece*(1+rng.Int64N(4)), func(i int) bool {
			if rng.IntN(4) == 0 {
				kept[i] = true
			}
			return kept[i]
		})
		for i := range written {
			if kept[i/int(piece)] {
				written[i] = 1
			}
		}
		var running []*span
		for p.missing > 0 {
			if len(running) < 4 && rng.IntN(2) == 0 {
				off := rng.Int64N(size)
				var wants []*waiter
				if rng.IntN(2) == 0 {
					wants = []*waiter{{wantedRange: wantedRange{off, off + 1 + rng.Int64N(size-off)}}}
				}
				if s := p.startRange(wants, rng.Int64N(100)); s != nil {
					running = append(running, s)
				}
			}
			if len(running) == 0 {
				continue
			}
			i := rng.IntN(len(running))
			s := running[i]
			n := 1 + rng.Int64N(s.end-s.at)
			for at := s.at; at < s.at+n; at++ {
				written[at]++
			}
			first, last := p.advance(s, n)
			for piece := first; piece < last; piece++ {
				p.setHave(piece)
			}
			if got := p.writtenUntil(s.start, s.at); got != s.at {
				t.Fatalf("seed %d: %d to %d written, available %d", seed, s.start, s.at, got)
			}
			if s.at == s.end {
				p.endRange(s)
				running = append(running[:i], running[i+1:]...)
			}
		}
		for at, n := range written {
			if n != 1 {
				t.Fatalf("seed %d: byte %d was written %d times", seed, at, n)
			}
		}
		if s := p.startRange(nil, 0); s != nil || p.writtenUntil(0, size) != size {
			t.Fatalf("seed %d: the plan is not complete", seed)
		}
	}
}

// TestFailedRange: the rest of a range that failed is fetched again.
func TestFailedRange(t *testing.T) {
	p := newPlan(100, 10, 40, func(int) bool { return false })
	s := p.startRange(nil, 0)
	first, last := p.advance(s, 25)
	for i := first; i < last; i++ {
		p.setHave(i)
	}
	p.endRange(s)
	if again := p.startRange(nil, 0); again.start != 20 || again.end != 60 {
		t.Errorf("%+v", again)
	}
}

// TestPlanExample has the numbers of the comment on startRange.
func TestPlanExample(t *testing.T) {
	const MIB2 = 1 << 20
	waits := []*waiter{{wantedRange: wantedRange{200 * MIB2, 1000 * MIB2}}}
	for name, tt := range map[string]struct {
		waiters []*waiter
		want    []span // in MiB
	}{
		"a reader far ahead": {waits, []span{{200, 200, 204}, {10, 10, 14}}},
		"no reader":          {nil, []span{{10, 10, 74}, {74, 74, 138}}},
	} {
		p := newPlan(1000*MIB2, MIB2, 4*MIB2, func(i int) bool { return i < 10 })
		for _, want := range tt.want {
			got := p.startRange(tt.waiters, 64*MIB2)
			if got.start /= MIB2; got.start != want.start || got.end/MIB2 != want.end {
				t.Errorf("%s: pieces %d to %d, want %d to %d", name, got.start, got.end/MIB2-1, want.start, want.end-1)
			}
			got.start *= MIB2
		}
	}
}

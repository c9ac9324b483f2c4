package lease

import (
	"testing"
	"time"
)

// The examples in the comments of limits.go.
func TestLimits(t *testing.T) {
	c := DefaultConfig()
	for _, tt := range []struct {
		name      string
		got, want any
	}{
		{"patience", patience(2 * time.Second), 13 * time.Second},
		{"hang time", hangTime(2 * time.Second), 78 * time.Second},
		{"silence of a node that downloads", c.lostAfter(false), 2 * time.Second},
		{"silence of a complete node", c.lostAfter(true), 20 * time.Second},
		{"unspread pieces before the first fetch", c.maxUnspread(0), 6},
		{"unspread pieces on a slow link", c.maxUnspread(time.Second), 6},
		{"unspread pieces on a fast link", c.maxUnspread(50 * time.Millisecond), 10},
		{"missed pieces in a small swarm", maxMissed(128, 16), 3},
		{"missed pieces in a large swarm", maxMissed(10_000, 10), 30},
		{"pieces behind in a small swarm", maxBehind(128), 8},
		{"pieces behind in a large swarm", maxBehind(10_000), 300},
		{"repeated pieces in a small swarm", maxRepeats(8), 1},
		{"repeated pieces in a large swarm", maxRepeats(10_000), 100},
	} {
		if tt.got != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, tt.got, tt.want)
		}
	}
}

func TestHasSpread(t *testing.T) {
	for _, tt := range []struct {
		holders, others int
		want            bool
	}{{0, 1, false}, {1, 2, true}, {1, 3, false}, {2, 3, true}, {0, 0, true}} {
		if got := hasSpread(tt.holders, tt.others); got != tt.want {
			t.Errorf("%d of %d other nodes: %v", tt.holders, tt.others, got)
		}
	}
}

func TestComesTooLate(t *testing.T) {
	for _, tt := range []struct {
		name               string
		slowness           float64
		unleased, fetching int
		want               bool
	}{
		{"the rest takes 10 fetch times, the node 12", 4, 100, 10, true},
		{"the rest takes 13 fetch times, the node 12", 4, 130, 10, false},
		{"nobody else is fetching", 4, 0, 0, false},
		{"all pieces are leased", 2.5, 0, 3, true},
	} {
		if got := comesTooLate(tt.slowness, tt.unleased, tt.fetching); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}

func TestRepeatAge(t *testing.T) {
	for _, tt := range []struct {
		name     string
		usual    time.Duration
		sameZone bool
		want     time.Duration
	}{
		{"in the same zone", 2 * time.Second, true, 4 * time.Second},
		{"in another zone", 2 * time.Second, false, 78 * time.Second},
		{"fast fetches", 100 * time.Millisecond, true, time.Second},
		{"before the first fetch has ended", 0, true, 30 * time.Second},
	} {
		if got := repeatAge(tt.usual, minRepeatAge, tt.sameZone); got != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestMayRepeat(t *testing.T) {
	const hangTime = 30 * time.Second
	for _, tt := range []struct {
		name      string
		sinceLast time.Duration
		repeated  bool
		repeats   int
		want      bool
	}{
		{"early, as the first of two", 5 * time.Second, false, 0, true},
		{"early, as the third of two", 5 * time.Second, false, 2, false},
		{"early, a second time", 5 * time.Second, true, 1, false},
		{"after the lease hangs", 31 * time.Second, false, 2, true},
		{"after the second lease hangs too", 31 * time.Second, true, 2, true},
	} {
		if got := mayRepeat(tt.sinceLast, hangTime, tt.repeated, tt.repeats, 2); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}

package fill

import (
	"testing"
	"time"
)

func TestRangeLength(t *testing.T) {
	const mb = 1_000_000
	for name, tt := range map[string]struct {
		streams   int
		roundTrip time.Duration
		longest   int64
		want      int64
	}{
		"one stream":              {1, 10 * time.Millisecond, 100 * mb, 100 * mb},
		"several streams":         {2, 10 * time.Millisecond, 100 * mb, 10 * mb},
		"a distant registry":      {2, 50 * time.Millisecond, 100 * mb, 40 * mb},
		"after a short first one": {1, 10 * time.Millisecond, 8 * mb, 32 * mb},
		"a very distant registry": {1, 10 * time.Second, 1000 * mb, maxRange},
	} {
		if got := rangeLength(100*mb, tt.streams, tt.roundTrip, tt.longest); got != tt.want {
			t.Errorf("%s: %d bytes, want %d", name, got, tt.want)
		}
	}
}

func TestRangesToStart(t *testing.T) {
	for _, tt := range []struct{ streams, wanted, want int }{{1, 1, 1}, {1, 2, 2}, {1, 4, 4}, {4, 4, 1}, {4, 2, 0}, {2, 1, 0}} {
		if got := rangesToStart(tt.streams, tt.wanted); got != tt.want {
			t.Errorf("%d streams, %d wanted: %d, want %d", tt.streams, tt.wanted, got, tt.want)
		}
	}
}

func TestLeastLength(t *testing.T) {
	for name, c := range map[string]struct {
		rate  float64
		ahead bool
		want  int64
	}{
		"fast and ahead": {100e6, true, aheadRange},
		"a reader waits": {100e6, false, 0},
		"a slow stream":  {25e6, true, 0},
	} {
		if got := leastLength(c.rate, c.ahead); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}

package readahead

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestRangesStretch(t *testing.T) {
	for name, tc := range map[string]struct {
		stretch       bool
		total         int
		early, late   time.Duration // of a range in each half of the file
		longest, last int
	}{
		"quick":         {true, 32, 0, 0, 40, 40},
		"not allowed":   {false, 32, 0, 0, 10, 10},
		"little memory": {true, 8, 0, 0, 20, 20},
		"slow":          {true, 32, time.Second, time.Second, 10, 10},
		"slow later":    {true, 32, 0, time.Second, 40, 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				content := make([]byte, 1003)
				_, _ = rand.NewChaCha8([32]byte{}).Read(content)
				var mu sync.Mutex
				var lengths []int
				fetch := func(_ context.Context, off int64, buf []byte, _ func(int)) error {
					time.Sleep([]time.Duration{tc.early, tc.late}[off/502])
					mu.Lock()
					defer mu.Unlock()
					if n := copy(buf, content[off:]); int(off)+n < len(content) {
						lengths = append(lengths, n)
					}
					return nil
				}
				file := File{Size: int64(len(content)), RangeBytes: 10, Stretch: tc.stretch, Fetch: fetch}
				r := Open(t.Context(), NewTuner(Limits{Least: 2, Most: 2, Total: tc.total}), file, 0)
				defer r.Close()
				if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, content) {
					t.Fatalf("%d bytes, %v", len(got), err)
				}
				if slices.Max(lengths) != tc.longest || lengths[len(lengths)-1] != tc.last {
					t.Errorf("ranges of %v bytes", lengths)
				}
			})
		})
	}
}

func TestSharedLength(t *testing.T) {
	const kib, mib = 1 << 10, 1 << 20
	for name, tt := range map[string]struct {
		rate  float64
		share int64
		want  int
	}{
		"no range has ended":     {0, 100 * mib, 512 * kib},
		"fast":                   {24 * mib, 100 * mib, 4 * mib},
		"fast, near the end":     {24 * mib, 100 * kib, 2 * mib},
		"too fast to divide":     {500 * mib, 100 * kib, 4 * mib},
		"slow":                   {600 * kib, 100 * mib, 512 * kib},
		"slow, near the end":     {2 * mib, 600 * kib, 512 * kib},
		"too slow for any range": {kib, 100 * mib, 256 * kib},
	} {
		if got := sharedLength(4*mib, tt.rate, tt.share); got != tt.want {
			t.Errorf("%s: %d bytes, want %d", name, got, tt.want)
		}
	}
}

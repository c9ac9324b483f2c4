package upload

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Both links need 128 s for 64 shards. A limited connection carries a sixteenth of its link, and a shard
// has eight ranges. So one shard at a time needs at least 256 s, and four limited uploads 512 s.
func TestTrialsFindTheSlowerEnd(t *testing.T) {
	tier.Slow(t)
	const size, step = 32 * mib, 64 << 10
	for name, each := range map[string]struct{ source, upload float64 }{
		"source": {mib, 100 * mib}, "registry": {100 * mib, mib}, "both": {mib, mib},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				link := rate.NewLimiter(16*mib, step)
				fetch := func(ctx context.Context, _ int64, buf []byte, arrived func(int)) error {
					own := rate.NewLimiter(rate.Limit(each.source), step)
					for range len(buf) / step {
						if err := errors.Join(own.WaitN(ctx, step), link.WaitN(ctx, step)); err != nil {
							return err
						}
						arrived(step)
					}
					return nil
				}
				tuner := readahead.NewTuner(readahead.Limits{Least: 4, Most: 32, Total: 32})
				turns := NewTurns(NewBudget(32), 0, true)
				shard := Blob{Size: size, Open: func(ctx context.Context, caller readahead.Caller) (Stream, error) {
					file := readahead.File{Size: size, RangeBytes: 4 * mib, Fetch: fetch, Caller: caller}
					return &rangedZeros{zeros{size}, readahead.Open(ctx, tuner, file, 0)}, nil
				}}
				target := limitedTarget{link: rate.NewLimiter(16*mib, Block), perConnection: each.upload}
				seconds := sendModel(t, target, turns, 64, shard, new(crowd))
				if t.Logf("%.0f s", seconds); seconds > 224 {
					t.Fail()
				}
			})
		})
	}
}

package upload

import (
	"context"
	"io"
	"log/slog"
	"math"
	"net/http"
	"sync"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// crowd counts what runs at once.
type crowd struct {
	mu        sync.Mutex
	now, most int
}

func (c *crowd) add(n int) (now int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now += n
	c.most = max(c.most, c.now)
	return c.now
}

func zeroBlob(size int64) Blob {
	return Blob{Size: size, Open: func(context.Context, readahead.Caller) (Stream, error) { return &zeros{size}, nil }}
}

// sendModel sends blobs as package publish does, and returns the virtual seconds. open counts them.
func sendModel(t *testing.T, target Target, turns *Turns, blobs int, blob Blob, open *crowd) float64 {
	u, began := New(target, slog.New(slog.DiscardHandler)), time.Now()
	u.Turns = turns
	var group sync.WaitGroup
	for i := range blobs {
		leave, err := turns.Enter(t.Context(), blobs-i)
		if err != nil {
			t.Error(err)
			break
		}
		group.Go(func() {
			defer leave()
			open.add(1)
			defer open.add(-1)
			if _, err := u.Send(t.Context(), blob); err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()
	return time.Since(began).Seconds()
}

// The link carries 16 connections. It needs 100 s for the model, and four connections 400 s.
func TestUploadsFillTheLink(t *testing.T) {
	tier.Slow(t)
	for name, tc := range map[string]struct {
		blobs, budget, fixed int
		inOrder              bool
		from, to             int // the most blobs at once
		seconds              float64
	}{
		"the hub":         {64, 32, 0, true, 16, 32, 130},
		"small blobs":     {256, 32, 0, true, 16, 32, 130},
		"a command":       {64, 32, 0, false, 16, 32, 130},
		"a smaller limit": {64, 8, 0, true, 8, 8, 220},
		"fixed to few":    {64, 32, 2, false, 2, 2, 810},
		"fixed to many":   {64, 8, 16, false, 16, 16, 105},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				target := limitedTarget{link: rate.NewLimiter(32*mib, Block), perConnection: 2 * mib}
				var open crowd
				seconds := sendModel(t, target, NewTurns(NewBudget(tc.budget), tc.fixed, tc.inOrder), tc.blobs, zeroBlob(3200*mib/int64(tc.blobs)), &open)
				if t.Logf("%.0f s with at most %d blobs", seconds, open.most); seconds > tc.seconds || open.most < tc.from || open.most > tc.to {
					t.Fail()
				}
			})
		})
	}
}

// A blob takes 25 s. The first model has the whole budget when the second one comes.
func TestModelsShareTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target, budget := limitedTarget{link: rate.NewLimiter(rate.Inf, Block), perConnection: 2 * mib}, NewBudget(16)
		var open crowd
		var first sync.WaitGroup
		first.Go(func() { sendModel(t, target, NewTurns(budget, 0, true), 120, zeroBlob(50*mib), &open) })
		<-time.After(30 * time.Second) // virtual time
		seconds := sendModel(t, target, NewTurns(budget, 0, true), 24, zeroBlob(50*mib), &open)
		first.Wait()
		if t.Logf("%.0f s with at most %d blobs", seconds, open.most); seconds > 130 || open.most > 17 || len(budget.shares) > 0 {
			t.Fail()
		}
	})
}

// The registry takes a few uploads at once, and needs a second for each. Without fewer uploads, it
// would refuse most requests, and some blobs would run out of tries.
func TestRefusalsReduceTheUploads(t *testing.T) {
	for _, allowed := range []int{1, 2, 6} {
		synctest.Test(t, func(t *testing.T) {
			var running, refused crowd
			network := faults.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Location", "/v2/m/blobs/uploads/1")
				if n, _ := io.Copy(io.Discard, r.Body); n == 0 {
					return
				}
				defer running.add(-1)
				if running.add(1) > allowed {
					refused.add(1)
					w.WriteHeader(http.StatusTooManyRequests)
					return
				}
				<-time.After(time.Second) // virtual time
			}))
			repo, err := registry.Open("registry.invalid/m", registry.Config{
				PlainHTTP: true, Dial: network.Dial, Credential: auth.StaticCredential("", auth.EmptyCredential),
				Retry: registry.Retry{Tries: 4, Base: time.Millisecond, Max: time.Millisecond},
			})
			if err != nil {
				t.Fatal(err)
			}
			turns := NewTurns(NewBudget(32), 0, false)
			defer repo.OnThrottle(turns.Throttle)()
			seconds := sendModel(t, repo, turns, 60*allowed, zeroBlob(1000), new(crowd))
			if t.Logf("%d allowed: %.0f s, %d refusals", allowed, seconds, refused.now); seconds > 90 || refused.now == 0 || refused.now > 10*allowed {
				t.Fail()
			}
		})
	}
}

// The hub packs a sequential source with one blob at a time, beside other models.
func TestFixedTransfersShareTheRanges(t *testing.T) {
	budget := NewBudget(32)
	for fixed, shares := range map[int]bool{1: true, 32: true, 33: false} {
		if own := NewTurns(budget, fixed, true).share.budget; own.most != fixed || (own.ranges == budget.ranges) != shares {
			t.Errorf("fixed to %d: %d blobs, and the ranges are shared: %t", fixed, own.most, own.ranges == budget.ranges)
		}
	}
}

func TestMostInMemory(t *testing.T) {
	for _, tc := range []struct {
		file, limit string
		want        int
	}{
		{"memory.max", "1073741824", 32},
		{"memory.max", "134217728", Usual},
		{"memory.max", "max", math.MaxInt32},
		{"memory/memory.limit_in_bytes", "536870912", 10},
		{"memory/memory.limit_in_bytes", "9223372036854771712", math.MaxInt32},
		{"cpu.max", "1", math.MaxInt32},
	} {
		if got := MostInMemory(fstest.MapFS{tc.file: {Data: []byte(tc.limit + "\n")}}); got != tc.want {
			t.Errorf("%+v: %d", tc, got)
		}
	}
}

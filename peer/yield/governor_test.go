package yield

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	"golang.org/x/time/rate"
)

// fakePods is a Meter with stalls that the test sets.
type fakePods struct {
	mu     sync.Mutex
	stalls Stalls
	err    error
}

func (p *fakePods) set(s Stalls, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalls, p.err = s, err
}

func (p *fakePods) Stalls(time.Duration) (Stalls, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stalls, p.err
}

// runGovernor runs a Governor together with a transfer of 100 MiB/s that ignores its limit.
func runGovernor(t *testing.T, cfg Config) (*Governor, context.CancelFunc) {
	t.Helper()
	var moved atomic.Int64
	cfg.Moved = func() (int64, int64) { return moved.Add(25 * mib), 0 } // one call in each interval
	g, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- g.Run(ctx) }()
	return g, func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("run: %v", err)
		}
	}
}

// TestGovernor: the Governor slows down transfers while the Pods stall because of them.
func TestGovernor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := &fakePods{}
		g, stop := runGovernor(t, Config{Meter: pods, MaxUpload: 10 * mib})
		time.Sleep(5*time.Second + DefaultInterval/2) // from now on, the test acts between two samples
		if p := g.Pressure(); p.Slowed || p.Reason() != "" || p.String() != "not slowed" {
			t.Errorf("without stalls: %+v", p)
		}
		pods.set(Stalls{CPU: 0.4}, nil)
		time.Sleep(DefaultInterval)
		pods.set(Stalls{}, nil) // during the measurement, so the transfer caused the stalls
		time.Sleep(5 * DefaultInterval)
		p := g.Pressure()
		if !p.Slowed || p.Cause != CPU || p.Reason() != "Pods wait for the CPU" || !strings.HasPrefix(p.String(), "slowed to ") || !strings.HasSuffix(p.String(), " of the time on cpu") {
			t.Errorf("%+v: %s", p, p)
		}
		if l := g.Download().Limit(); l >= 100*mib || l < floorRate {
			t.Errorf("the download is limited to %.0f bytes/s", l)
		}
		if l := g.Upload().Limit(); l > 10*mib {
			t.Errorf("the upload is limited to %.0f bytes/s, not to the configured 10 MiB/s", l)
		}
		pods.set(Stalls{}, ErrNoPressure) // the Pods were deleted
		time.Sleep(time.Second)
		if p := g.Pressure(); !p.Blind || !strings.Contains(p.String(), "nothing tells") {
			t.Errorf("blind: %+v: %s", p, p)
		}
		stop()
		if l := g.Download().Limit(); l != Unlimited {
			t.Errorf("after Run the download is limited to %.0f bytes/s", l)
		}
	})
}

// TestAwaited: a transfer for which a Pod waits is not slowed down, however much the Pods stall.
func TestAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := &fakePods{}
		var awaited atomic.Bool
		awaited.Store(true)
		g, stop := runGovernor(t, Config{Meter: pods, MaxUpload: 10 * mib, Awaited: awaited.Load})
		defer stop()
		time.Sleep(5*time.Second + DefaultInterval/2)
		pods.set(Stalls{CPU: 0.4}, nil)
		time.Sleep(DefaultInterval)
		pods.set(Stalls{}, nil) // during the measurement, so the transfer caused the stalls
		time.Sleep(5 * DefaultInterval)
		if down, up := g.Download().Limit(), g.Upload().Limit(); down != Unlimited || up != 10*mib || g.Pressure().Slowed {
			t.Errorf("while a Pod waits: %v and %v bytes/s, %s", down, up, g.Pressure())
		}
		awaited.Store(false)
		time.Sleep(DefaultInterval)
		if down := g.Download().Limit(); down >= 100*mib || !g.Pressure().Slowed {
			t.Errorf("when no Pod waits: %v bytes/s, %s", down, g.Pressure())
		}
		awaited.Store(true)
		g.Hurry()
		synctest.Wait()
		if down := g.Download().Limit(); down != Unlimited {
			t.Errorf("as soon as a Pod waits: %v bytes/s", down)
		}
	})
}

// meterFunc is a Meter that is a function.
type meterFunc func() Stalls

func (f meterFunc) Stalls(time.Duration) (Stalls, error) { return f(), nil }

// TestReasonIsSteady: the reason does not change with each sample, measurement and pulled image, because each change is
// written to the cluster's API server.
func TestReasonIsSteady(t *testing.T) {
	for name, c := range map[string]struct {
		stalls func(limit rate.Limit) float64
		want   int
	}{
		"the Pods stall by themselves":         {func(rate.Limit) float64 { return 0.2 }, 0},
		"the Pods stall because of a transfer": {func(l rate.Limit) float64 { return min(0.4, float64(l)/(250*mib)) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var limit atomic.Pointer[rate.Limiter]
				var awaited atomic.Bool
				g, stop := runGovernor(t, Config{Awaited: awaited.Load, Meter: meterFunc(func() (s Stalls) {
					if l := limit.Load(); l != nil {
						s[CPU] = c.stalls(l.Limit())
					}
					return s
				})})
				defer stop()
				limit.Store(g.Download())
				time.Sleep(DefaultInterval / 2)
				changes, last := 0, ""
				for i := range 20 * 60 {
					awaited.Store(i%40 == 39)
					time.Sleep(time.Second)
					if now := g.Pressure().Reason(); now != last {
						changes, last = changes+1, now
					}
				}
				if changes != c.want {
					t.Errorf("the reason has changed %d times in 20 minutes, and is %q", changes, last)
				}
			})
		})
	}
}

func TestDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := &fakePods{}
		pods.set(Stalls{CPU: 1}, nil)
		g, stop := runGovernor(t, Config{Meter: pods, Disable: true, MaxDownload: 3 * mib})
		time.Sleep(time.Minute)
		if l := g.Download().Limit(); l != 3*mib {
			t.Errorf("limit %v", l)
		}
		if p := g.Pressure(); !p.Disabled || p.String() != "not yielding: switched off" {
			t.Errorf("%+v: %s", p, p)
		}
		stop()
	})
}

func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, err := New(Config{Disable: true, MaxDownload: 2 * mib})
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if err := g.WaitDownload(t.Context(), 9*mib); err != nil {
			t.Fatal(err)
		}
		// The first Burst bytes need no wait.
		if took := time.Since(began); took < 3900*time.Millisecond || took > 4*time.Second {
			t.Errorf("9 MiB at 2 MiB/s took %v", took)
		}
		if n := g.moved(); n[download] != 9*mib || n[upload] != 0 {
			t.Errorf("counted %v", n)
		}
		if err := g.WaitUpload(t.Context(), 1<<30); err != nil || time.Since(began) > 4*time.Second+10*time.Millisecond {
			t.Errorf("no limit, and it took %v: %v", time.Since(began), err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := g.WaitBackground(ctx, 1); !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled: %v", err)
		}
		if err := g.WaitDownload(ctx, 0); !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled, of nothing: %v", err)
		}
	})
}

// TestNeverInf: the package comment says how a peer could use a limit of rate.Inf.
func TestNeverInf(t *testing.T) {
	for _, n := range []int64{0, 1, Unlimited, math.MaxInt64} {
		g, err := New(Config{Disable: true, MaxDownload: n, MaxUpload: n})
		if err != nil {
			t.Fatal(err)
		}
		if g.Download().Limit() == rate.Inf || g.Upload().Limit() == rate.Inf {
			t.Errorf("limit %d: %v, %v", n, g.Download().Limit(), g.Upload().Limit())
		}
	}
}

func TestInvalidConfig(t *testing.T) {
	for want, cfg := range map[string]Config{
		"0 means none":              {MaxUpload: -1},
		"interval is negative":      {Interval: -1},
		"target for memory is 1.5":  {Targets: Stalls{Memory: 1.5}},
		"target for io is NaN":      {Targets: Stalls{IO: math.NaN()}},
		"has to be a cgroup of the": {YieldTo: []string{t.TempDir()}},
	} {
		if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: error %v, want one with %q", cfg, err, want)
		}
	}
}

func TestMetrics(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	if _, err := New(Config{Disable: true, MaxUpload: 5, Registerer: registry}); err != nil {
		t.Fatal(err)
	}
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			got[f.GetName()+" "+m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
		}
	}
	if got["shoal_yield_limit_bytes_per_second upload"] != 5 || !math.IsInf(got["shoal_yield_limit_bytes_per_second download"], 1) {
		t.Errorf("%v", got)
	}
	if _, ok := got["shoal_yield_pressure_ratio io"]; !ok {
		t.Errorf("%v", got)
	}
}

func TestMain(m *testing.M) {
	if runPriorityChild() {
		return
	}
	goleak.VerifyTestMain(m)
}

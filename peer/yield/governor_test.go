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

const (
	mib = 1 << 20
	// A transfer of these tests takes chunkTime for each chunk, which is 125 MiB/s.
	chunk, chunkTime = 128 << 10, time.Millisecond
)

// node runs a Governor and a transfer in each direction. It is also the Meter: its Pod stalls `own` of the time, and
// `caused` more of the time in which the transfer `culprit` works.
type node struct {
	*Governor
	stop   func()
	worked [directions]atomic.Int64 // in chunks

	culprit direction
	counted int64

	mu          sync.Mutex
	own, caused float64
	err         error
}

func (n *node) set(own, caused float64, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.own, n.caused, n.err = own, caused, err
}

func (n *node) Stalls(elapsed time.Duration) (Stalls, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	before := n.counted
	n.counted = n.worked[n.culprit].Load()
	busy := float64(n.counted-before) * float64(chunkTime) / float64(elapsed)
	return Stalls{CPU: n.own + n.caused*busy}, n.err
}

// runNode starts a node. Its upload uses the limiter, as the BitTorrent library does, and the others the Wait functions.
func runNode(t *testing.T, culprit direction, cfg Config) *node {
	t.Helper()
	n := &node{culprit: culprit}
	cfg.Meter = n
	cfg.Moved = func() (int64, int64) { return 0, chunk * n.worked[upload].Load() }
	var err error
	if n.Governor, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	n.seed = 1
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := n.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	})
	for d, wait := range [directions]func(context.Context, int) error{n.WaitDownload, n.Upload().WaitN, n.WaitBackground} {
		running.Go(func() {
			for wait(ctx, chunk) == nil {
				time.Sleep(chunkTime)
				n.worked[d].Add(1)
			}
		})
	}
	n.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(n.stop)
	return n
}

// expectShares lets 20 seconds pass, and checks which share of its free speed each transfer has got.
func (n *node) expectShares(t *testing.T, when string, want rates) {
	t.Helper()
	const span = 20 * time.Second
	var got rates
	for d := range got {
		got[d] = -float64(n.worked[d].Load())
	}
	time.Sleep(span)
	for d := range got {
		got[d] = (got[d] + float64(n.worked[d].Load())) / float64(span/chunkTime)
		if math.Abs(got[d]-want[d]) > 0.03 {
			t.Errorf("%s: direction %d has %.2f of its speed, want %.2f: %s", when, d, got[d], want[d], n.Pressure())
		}
	}
}

// TestGovernor: the Governor slows down transfers while the Pods stall because of them, and only then.
func TestGovernor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := runNode(t, download, Config{})
		n.expectShares(t, "without stalls", rates{1, 1, 1})
		n.set(0.3, 0, nil)
		n.expectShares(t, "with stalls of the Pod's own", rates{trialShare, trialShare, trialShare})
		if p := n.Pressure(); p.Slowed || p.Reason() != "" || p.String() != "not slowed" || p.Limits.Download != Unlimited {
			t.Errorf("with stalls of the Pod's own: %+v", p)
		}

		n.set(0.1, 0.4, nil)
		time.Sleep(20 * time.Second)
		n.expectShares(t, "with stalls that the download causes", rates{leastShare, leastShare, leastShare})
		p := n.Pressure()
		if !p.Slowed || p.Cause != CPU || p.Reason() != "Pods wait for the CPU" || p.Share != leastShare ||
			!strings.HasPrefix(p.String(), "slowed to ") || !strings.Contains(p.String(), " of the time on cpu (up to ") {
			t.Errorf("%+v: %s", p, p)
		}
		if l := p.Limits.Download; l < 125*mib/4 || l > 125*mib/2 {
			t.Errorf("the download is said to have %d bytes/s", l)
		}

		n.set(0.1, 0, nil)
		time.Sleep(75 * time.Second)
		n.expectShares(t, "when the download no longer causes stalls", rates{trialShare, trialShare, trialShare})
		n.set(0, 0, ErrNoPressure) // the Pods were deleted
		n.expectShares(t, "blind", rates{1, 1, 1})
		if p := n.Pressure(); !p.Blind || !strings.Contains(p.String(), "nothing tells") {
			t.Errorf("blind: %+v: %s", p, p)
		}
	})
}

// TestConfiguredLimit: a configured limit holds in all slices, and the pauses take their share of it.
func TestConfiguredLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := runNode(t, download, Config{MaxUpload: 125 * mib / 2})
		n.expectShares(t, "without stalls", rates{1, 0.5, 1})
		n.set(0, 0.4, nil)
		time.Sleep(20 * time.Second)
		n.expectShares(t, "with stalls", rates{leastShare, leastShare / 2, leastShare})
		n.stop()
		if down, up := n.Download().Limit(), n.Upload().Limit(); down != Unlimited || up != 125*mib/2 {
			t.Errorf("after Run, the limits are %v and %v bytes/s", down, up)
		}
	})
}

// TestAwaited: a transfer for which a Pod waits is not slowed down, however much the Pods stall. Background work is.
func TestAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var awaited atomic.Bool
		awaited.Store(true)
		n := runNode(t, background, Config{Awaited: awaited.Load})
		n.set(0, 0.4, nil)
		time.Sleep(20 * time.Second)
		n.expectShares(t, "while a Pod waits", rates{1, 1, leastShare})
		if p := n.Pressure(); p.Slowed || p.Limits.Download != Unlimited || p.Limits.Background == Unlimited {
			t.Errorf("while a Pod waits: %+v", p)
		}
		awaited.Store(false)
		n.expectShares(t, "when no Pod waits", rates{leastShare, leastShare, leastShare})

		for n.Download().Limit() == Unlimited { // until the next pause
			time.Sleep(time.Millisecond)
			synctest.Wait()
		}
		awaited.Store(true)
		n.Hurry()
		synctest.Wait()
		const rest = DefaultInterval / (Unlimited / pauseRate) // the bytes that a pause has reserved take that long now
		if delay := n.Download().ReserveN(time.Now(), Burst).Delay(); delay > rest {
			t.Errorf("as soon as a Pod waits, a download waits for %v", delay)
		}
	})
}

// TestReasonIsSteady: the reason does not change with each sample, trial and pulled image, because each change is
// written to the cluster's API server.
func TestReasonIsSteady(t *testing.T) {
	for name, c := range map[string]struct {
		own, caused float64
		want        int
	}{
		"the Pods stall by themselves":         {0.2, 0, 0},
		"the Pods stall because of a transfer": {0, 0.4, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var awaited atomic.Bool
				n := runNode(t, download, Config{Awaited: awaited.Load})
				n.set(c.own, c.caused, nil)
				changes, last := 0, ""
				for i := range 5 * 60 {
					awaited.Store(i%40 == 39)
					time.Sleep(time.Second)
					if now := n.Pressure().Reason(); now != last {
						changes, last = changes+1, now
					}
				}
				if changes != c.want {
					t.Errorf("the reason has changed %d times in 5 minutes, and is %q", changes, last)
				}
			})
		})
	}
}

// TestPauseEndsByItself: transfers continue even if the Governor gets no CPU to end a pause.
func TestPauseEndsByItself(t *testing.T) {
	for _, limit := range []rate.Limit{1 << 10, 100 * mib, Unlimited} {
		synctest.Test(t, func(t *testing.T) {
			l := rate.NewLimiter(limit, Burst)
			const length = 80 * time.Millisecond
			pause(l, length)
			pause(l, length) // pauses do not add up
			if got := l.Reserve().Delay(); (got - length - pauseGrace).Abs() > time.Millisecond {
				t.Errorf("at %v bytes/s, a pause of %v takes %v", limit, length, got)
			}
		})
	}
}

func TestDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := runNode(t, upload, Config{Disable: true, MaxDownload: 3 * mib})
		g.set(0, 1, nil)
		g.expectShares(t, "disabled", rates{3. / 125, 1, 1})
		if l := g.Download().Limit(); l != 3*mib {
			t.Errorf("limit %v", l)
		}
		if p := g.Pressure(); !p.Disabled || p.String() != "not yielding: switched off" {
			t.Errorf("%+v: %s", p, p)
		}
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
		if err := g.wait(t.Context(), upload, 1<<30); err != nil || time.Since(began) > 4*time.Second+10*time.Millisecond {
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
			name := f.GetName()
			for _, label := range m.GetLabel() {
				name += " " + label.GetValue()
			}
			got[name] = m.GetGauge().GetValue()
		}
	}
	if got["shoal_yield_limit_bytes_per_second upload"] != 5 || !math.IsInf(got["shoal_yield_limit_bytes_per_second download"], 1) {
		t.Errorf("%v", got)
	}
	if _, ok := got["shoal_yield_pressure_ratio io"]; !ok || got["shoal_yield_running_ratio"] != 1 {
		t.Errorf("%v", got)
	}
}

func TestMain(m *testing.M) {
	if runPriorityChild() {
		return
	}
	goleak.VerifyTestMain(m)
}

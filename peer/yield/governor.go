package yield

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"
)

const (
	// Unlimited is the limit in bytes per second that means no limit. The package comment says why it is not rate.Inf.
	Unlimited = 1 << 40
	// floorRate is the lowest limit: 1 MiB/s. A slower transfer takes less than 1 % of a CPU, and is not slowed down.
	floorRate = 1 << 20
	// DefaultInterval is a quarter of a second. A Pod with 200 requests per second serves 50 of them before the
	// Governor first reacts. The kernel's counters have microsecond resolution, which is precise enough for this
	// interval.
	DefaultInterval = 250 * time.Millisecond
	// Burst is how many bytes a limiter lets through at once. It is the longest BitTorrent request that the library
	// serves (1 MiB), because the library asks the limiter for a whole request.
	Burst = 1 << 20
	// waitBytes is how many bytes the Wait functions take at once. It is small, so that waits at a low limit are short,
	// and a rising limit soon has an effect.
	waitBytes = 128 << 10
)

// DefaultTargets returns the shares of time that Pods may stall because of transfers.
//
// Waits for the CPU are short and frequent: the slowest 1 % of the requests to a server became five times slower when
// its Pod stalled 5 % more of the time. A request that waits for the disk is slow in any case. A Pod that stalls on
// memory reads its own pages back, which slows down all of its requests.
func DefaultTargets() Stalls { return Stalls{CPU: 0.03, IO: 0.05, Memory: 0.02} }

// Config says what limits the transfers. The zero value yields to the Pods of this node.
type Config struct {
	// MaxDownload and MaxUpload are limits in bytes per second that always hold. 0 means no limit.
	MaxDownload, MaxUpload int64
	// Disable keeps the limits at MaxDownload and MaxUpload, however much the Pods stall.
	Disable bool
	// YieldTo are further cgroup directories (v2) whose stalls count, in addition to those of the Pods.
	YieldTo []string
	// HasPods means that Pods run on this machine. It is worth a warning if their stalls cannot be measured.
	HasPods bool
	// Awaited reports whether a Pod or a person waits for a transfer. While it returns true, only background work is
	// slowed down. nil means never.
	Awaited func() bool
	// LowerPriority gives the threads of this process a lower priority for CPU and disk while it works. It is for a
	// process that does nothing but transfers.
	LowerPriority bool
	// Meter replaces the real measurements. It is for tests.
	Meter Meter
	// Interval is the time between two samples. 0 means DefaultInterval.
	Interval time.Duration
	// Targets are the shares of time that Pods may stall because of transfers. A 0 means the value in DefaultTargets.
	Targets Stalls
	// Moved returns how many bytes were downloaded and uploaded without the Wait functions, such as by the BitTorrent
	// library, which uses the limiters. It is called once in each interval. nil means none.
	Moved func() (downloaded, uploaded int64)
	// Registerer gets the metrics. nil means none.
	Registerer prometheus.Registerer
	// Logger may be nil.
	Logger *slog.Logger
}

// Governor sets the limits for the transfers of a node. Its methods may be called from many goroutines.
type Governor struct {
	cfg      Config
	log      *slog.Logger
	max      rates
	limiters [directions]*rate.Limiter
	passed   [directions]atomic.Int64 // bytes that have passed the Wait functions
	cgroups  *cgroups
	probe    *cpuProbe
	hurry    chan struct{}
	mode     atomic.Pointer[string] // nil before the first sample

	mu       sync.Mutex
	last     Pressure
	slowedAt time.Time // when transfers were last slowed down
}

// New returns a Governor whose limiters work at once. They adapt to the Pods while Run runs. The error says what is
// wrong with the configuration.
func New(cfg Config) (*Governor, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	g := &Governor{cfg: cfg, log: cfg.Logger, hurry: make(chan struct{}, 1), max: rates{maxRate(cfg.MaxDownload), maxRate(cfg.MaxUpload), Unlimited}}
	for d := range g.limiters {
		g.limiters[d] = rate.NewLimiter(rate.Limit(g.max[d]), Burst)
	}
	g.last = Pressure{Disabled: cfg.Disable, Limits: g.max.limits()}
	if cfg.Meter == nil && !cfg.Disable {
		if g.cgroups, err = newCgroups(thisProcess().podCgroups(cgroupMount), cfg.YieldTo); err != nil {
			return nil, err
		}
		g.probe = newCPUProbe()
	}
	if cfg.Registerer != nil {
		if err := cfg.Registerer.Register(newCollector(g)); err != nil {
			return nil, err
		}
	}
	return g, nil
}

func (c Config) withDefaults() (Config, error) {
	switch {
	case c.MaxDownload < 0 || c.MaxUpload < 0:
		return c, errors.New("yield: a limit is negative; 0 means none")
	case c.Interval < 0:
		return c, errors.New("yield: the interval is negative")
	}
	if c.Interval == 0 {
		c.Interval = DefaultInterval
	}
	for i, byDefault := range DefaultTargets() {
		switch t := c.Targets[i]; {
		case t == 0:
			c.Targets[i] = byDefault
		case t < 0 || t > 1 || math.IsNaN(t):
			return c, fmt.Errorf("yield: the target for %s is %v, not a share between 0 and 1", Resource(i), t)
		}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c, nil
}

func maxRate(n int64) float64 {
	if n <= 0 || n > Unlimited {
		return Unlimited
	}
	return float64(n)
}

// Run adapts the limits to the Pods until ctx ends. It is called once.
func (g *Governor) Run(ctx context.Context) error {
	if g.cfg.Disable {
		<-ctx.Done()
		return nil
	}
	chooser := g.newPriorityChooser()
	group, ctx := errgroup.WithContext(ctx)
	if g.probe != nil {
		group.Go(func() error {
			if err := g.probe.Run(ctx); err != nil {
				// A node with Pods does not need the probe.
				g.log.Info("cannot measure waits for the CPU", "error", err)
			}
			return nil
		})
	}
	group.Go(func() error {
		g.takeSamples(ctx, chooser)
		return nil
	})
	return group.Wait()
}

// takeSamples takes a sample in each interval, and sets the limits and the priority after it.
func (g *Governor) takeSamples(ctx context.Context, chooser *priorityChooser) {
	if g.cgroups != nil {
		defer g.cgroups.Close()
	}
	r := newRegulator(g.cfg.Targets, g.max, floorRate)
	defer g.apply(g.max) // otherwise a transfer that continues after Run would keep the last limit
	ticker := time.NewTicker(g.cfg.Interval)
	defer ticker.Stop()
	before, last := g.moved(), time.Now()
	cpu := newUsageMeter()
	announced, limits := "", g.max
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-g.hurry:
			if chooser != nil && chooser.current != priorityNormal { // containerd may send hundreds of requests per second
				g.choosePriority(chooser, cpu.read(), true)
			}
			g.apply(g.withoutWait(limits))
			continue
		}
		now, total := time.Now(), g.moved()
		elapsed := now.Sub(last)
		if elapsed <= 0 {
			continue
		}
		s := sample{elapsed: elapsed, awaited: g.cfg.Awaited != nil && g.cfg.Awaited()}
		if chooser != nil {
			g.choosePriority(chooser, cpu.read(), s.awaited)
		}
		for d := range s.moved {
			s.moved[d] = float64(max(0, total[d]-before[d])) / elapsed.Seconds()
		}
		last, before = now, total
		stalls, witness, err := g.readStalls(elapsed)
		if mode := g.modeOf(witness, err); mode != announced {
			announced = mode
			g.announce(ctx, mode, err)
		}
		s.stalls = stalls // zero after an error, so that the limits rise
		limits = r.step(s)
		if s.awaited {
			limits = g.withoutWait(limits)
		}
		g.apply(limits)
		g.savePressure(r, limits, r.isSlowing() && !s.awaited, witness, err != nil)
	}
}

// withoutWait returns limits that do not slow down a transfer for which a Pod or a person waits.
func (g *Governor) withoutWait(limits rates) rates {
	return rates{download: g.max[download], upload: g.max[upload], background: limits[background]}
}

// Hurry tells the Governor that Config.Awaited returns true from now on. Without this call, the Governor notices it at
// the next sample, or later if the process hardly gets a CPU.
func (g *Governor) Hurry() {
	select {
	case g.hurry <- struct{}{}:
	default:
	}
}

// readStalls returns the stalls of the Pods. If there are no cgroups to read, it returns the stalls of the probe.
// witness says which of the two was measured.
func (g *Governor) readStalls(elapsed time.Duration) (stalls Stalls, witness string, err error) {
	if g.cfg.Meter != nil {
		stalls, err = g.cfg.Meter.Stalls(elapsed)
		return stalls, witnessPods, err
	}
	stalls, err = g.cgroups.Stalls(elapsed)
	if !errors.Is(err, ErrNoPressure) {
		g.probe.pause()
		return stalls, witnessPods, err
	}
	stalls, err = g.probe.Stalls(elapsed)
	return stalls, witnessProbe, err
}

// moved returns how many bytes were transferred since the start.
func (g *Governor) moved() (n [directions]int64) {
	for d := range n {
		n[d] = g.passed[d].Load()
	}
	if g.cfg.Moved != nil {
		down, up := g.cfg.Moved()
		n[download] += down
		n[upload] += up
	}
	return n
}

func (g *Governor) apply(limits rates) {
	for d, l := range limits {
		if g.limiters[d].Limit() != rate.Limit(l) {
			g.limiters[d].SetLimit(rate.Limit(l))
		}
	}
}

// Download returns the limiter for bytes from peers and mirrors. It is valid for the lifetime of the Governor.
func (g *Governor) Download() *rate.Limiter { return g.limiters[download] }

// Upload returns the limiter for bytes to peers.
func (g *Governor) Upload() *rate.Limiter { return g.limiters[upload] }

// WaitDownload waits until n bytes may be downloaded, and counts them. n may exceed Burst. It returns ctx's error, or
// the limiter's if ctx would end during the wait.
func (g *Governor) WaitDownload(ctx context.Context, n int) error { return g.wait(ctx, download, n) }

// WaitUpload is WaitDownload for bytes that are sent.
func (g *Governor) WaitUpload(ctx context.Context, n int) error { return g.wait(ctx, upload, n) }

// WaitBackground waits until n bytes may be read or written for work that nobody waits for, such as loading models
// into the page cache. This work is slowed down most.
func (g *Governor) WaitBackground(ctx context.Context, n int) error {
	return g.wait(ctx, background, n)
}

func (g *Governor) wait(ctx context.Context, d direction, n int) error {
	for n > 0 {
		next := min(n, waitBytes)
		if err := g.limiters[d].WaitN(ctx, next); err != nil {
			return err
		}
		g.passed[d].Add(int64(next))
		n -= next
	}
	return ctx.Err()
}

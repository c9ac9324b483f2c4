package yield

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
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
	// DefaultInterval is a quarter of a second. The kernel's counters have microsecond resolution, which is precise
	// enough for a third of it.
	DefaultInterval = 250 * time.Millisecond
	// Burst is how many bytes a limiter lets through at once. It is the longest BitTorrent request that the library
	// serves (1 MiB), because the library asks the limiter for a whole request.
	Burst = 1 << 20
	// waitBytes is how many bytes the Wait functions take at once. It is small, so that waits at a low limit are short.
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
	// KubeletDir is the kubelet's folder. It shows which Pods are Shoal's own, whose stalls do not count. It may be "".
	KubeletDir string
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
	// Interval is the time between two samples while transfers do not pause. Other slices last one or two
	// thirds of it. 0 means DefaultInterval.
	Interval time.Duration
	// Targets are the shares of time that Pods may stall because of transfers. A 0 means the value in DefaultTargets.
	Targets Stalls
	// Moved returns how many bytes were downloaded and uploaded without the Wait functions, such as by the BitTorrent
	// library, which uses the limiters. It is called once for each sample. nil means none.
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
	metered  pod    // what Config.Meter or the probe measures
	seed     uint64 // for the order of the slices in a trial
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
	g.seed = rand.Uint64()
	for d := range g.limiters {
		g.limiters[d] = rate.NewLimiter(rate.Limit(g.max[d]), Burst)
	}
	g.last = Pressure{Disabled: cfg.Disable, Share: 1, Limits: g.max.limits()}
	if cfg.Meter == nil && !cfg.Disable {
		if g.cgroups, err = newCgroups(thisProcess().podCgroups(cgroupMount), cfg.YieldTo); err != nil {
			return nil, err
		}
		g.cgroups.kubeletDir = cfg.KubeletDir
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

// Run pauses transfers for the Pods until ctx ends. It is called once.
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

// takeSamples takes a sample at the end of each slice, and begins the next slice.
func (g *Governor) takeSamples(ctx context.Context, chooser *priorityChooser) {
	if g.cgroups != nil {
		defer g.cgroups.Close()
	}
	defer g.begin(slice{}, false) // otherwise a transfer that continues after Run could keep the limit of a pause
	r := newRegulator(g.cfg.Targets, g.cfg.Interval, rand.New(rand.NewPCG(g.seed, 0)))
	timer := time.NewTimer(r.current.length)
	defer timer.Stop()
	before, last := g.moved(), time.Now()
	cpu, chosenAt := newUsageMeter(), last
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-g.hurry:
			if chooser != nil && chooser.current != priorityNormal { // containerd may send hundreds of requests per second
				g.choosePriority(chooser, cpu.read(), true)
			}
			g.resume(download)
			g.resume(upload)
			continue
		}
		now, total := time.Now(), g.moved()
		awaited := g.cfg.Awaited != nil && g.cfg.Awaited()
		if chooser != nil && now.Sub(chosenAt) >= g.cfg.Interval {
			g.choosePriority(chooser, cpu.read(), awaited)
			chosenAt = now
		}
		s := sample{elapsed: max(now.Sub(last), 1)}
		for d := range directions {
			if d.mayPause(awaited) {
				s.moved[d] = float64(max(0, total[d]-before[d])) / s.elapsed.Seconds()
			}
		}
		last, before = now, total
		pods, witness, err := g.readStalls(s.elapsed)
		g.announce(ctx, g.modeOf(witness, err), err)
		s.pods = pods
		if g.cgroups != nil {
			s.starved = g.cgroups.readStarved(s.elapsed)
		}
		next := r.step(s)
		timer.Reset(next.length)
		g.begin(next, awaited)
		g.savePressure(r, pods, awaited, witness, err != nil)
	}
}

// mayPause reports whether transfers in this direction yield. awaited means that a Pod or a person waits for a transfer.
func (d direction) mayPause(awaited bool) bool { return d == background || !awaited }

// begin pauses or resumes the transfers for a slice.
func (g *Governor) begin(s slice, awaited bool) {
	for d := range directions {
		if s.paused && d.mayPause(awaited) {
			pause(g.limiters[d], s.length)
		} else {
			g.resume(d)
		}
	}
}

// resume gives a limiter its configured limit again.
func (g *Governor) resume(d direction) { g.limiters[d].SetLimit(rate.Limit(g.max[d])) }

// Hurry tells the Governor that Config.Awaited returns true from now on. Without this call, the Governor notices it at
// the next sample, or later if the process hardly gets a CPU.
func (g *Governor) Hurry() {
	select {
	case g.hurry <- struct{}{}:
	default:
	}
}

// readStalls returns the Pods with their stalls, or none after an error. If there are no cgroups to read, the probe
// stands in for them. witness says which of the two was measured.
func (g *Governor) readStalls(elapsed time.Duration) (pods []*pod, witness string, err error) {
	meter, witness := g.cfg.Meter, witnessPods
	if meter == nil {
		if pods, ok := g.cgroups.read(elapsed); ok {
			g.probe.pause()
			return pods, witness, nil
		}
		meter, witness = g.probe, witnessProbe
	}
	if g.metered.stalls, err = meter.Stalls(elapsed); err != nil {
		return nil, witness, err
	}
	return []*pod{&g.metered}, witness, nil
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

// Download returns the limiter for bytes from peers and mirrors. It is valid for the lifetime of the Governor.
func (g *Governor) Download() *rate.Limiter { return g.limiters[download] }

// Upload returns the limiter for bytes to peers.
func (g *Governor) Upload() *rate.Limiter { return g.limiters[upload] }

// WaitDownload waits until n bytes may be downloaded, and counts them. n may exceed Burst. It returns ctx's error, or
// the limiter's if ctx would end during the wait.
func (g *Governor) WaitDownload(ctx context.Context, n int) error { return g.wait(ctx, download, n) }

// WaitBackground waits until n bytes may be read or written for work that nobody waits for, such as hashing files, or
// loading them into the page cache. This work pauses also while a Pod waits for a transfer.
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

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/tracker/client"
)

// soak is one run.
type soak struct {
	sawRanges bool // see countRanges

	flags
	dir     string
	journal *os.File
	region  *region
	track   *client.Client
	library *library
	random  *rand.Rand // of the load, which one goroutine makes
	began   time.Time

	mu     sync.Mutex
	models map[string]*desired
	serial int
	harmed map[uint64]string // by inode: damaged files that were not found correct since
	faults map[kind]int
	counts map[string]int
	stop   context.CancelCauseFunc
	// longestWrong is the longest time for which a model was Ready with a wrong file.
	longestWrong time.Duration
}

// run runs the soak inside the private namespaces.
func run(ctx context.Context, f flags, dir string) (code int, err error) {
	f.choose()
	fmt.Printf("soak: seed %d, %s, %d nodes\n", f.seed, f.time, f.nodes)
	if err := testbed.PrepareMounts(true); err != nil {
		return 1, err
	}
	// The soak must not use the credentials or caches of the user.
	for name, value := range map[string]string{"HOME": dir, "XDG_CACHE_HOME": dir, "DOCKER_CONFIG": dir} {
		if err := os.Setenv(name, value); err != nil {
			return 1, err
		}
	}
	temporary := f.logs == ""
	if temporary {
		f.logs = filepath.Join(dir, "logs")
	}
	if err := os.MkdirAll(f.logs, 0o755); err != nil {
		return 1, err
	}
	journal, err := os.Create(filepath.Join(f.logs, "soak.log"))
	if err != nil {
		return 1, err
	}
	defer journal.Close()
	if f.shoal, err = program.Find(f.shoal); err != nil {
		return 1, err
	}
	s := &soak{
		flags: f, dir: dir, journal: journal, library: &library{dir: dir, weights: f.scale().weights, of: map[int]content{}}, random: rand.New(rand.NewPCG(f.seed, 1<<32)),
		models: map[string]*desired{}, harmed: map[uint64]string{}, faults: map[kind]int{}, counts: map[string]int{}, began: time.Now(),
	}
	if s.region, err = newRegion(ctx, dir, f.logs, f.shoal, f.nodes, f.scale()); err != nil {
		return 1, err
	}
	if s.track, err = s.region.Client(ctx, "controller"); err != nil {
		return 1, err
	}
	defer s.track.Close()
	broken := s.play(ctx)
	if broken != nil && temporary {
		if err := s.keepLogs(); err != nil {
			return 1, err
		}
	}
	s.summary(broken)
	if broken != nil {
		return 1, nil
	}
	return 0, nil
}

// play runs the processes and the rounds. It returns the error of the first check that fails.
func (s *soak) play(ctx context.Context) error {
	life, end := context.WithCancel(ctx)
	defer end()
	var daemons errgroup.Group
	for _, d := range s.region.all {
		daemons.Go(func() error { return d.run(life) })
		starting, cancel := context.WithTimeout(ctx, time.Minute)
		_, err := d.await(starting)
		cancel()
		if err != nil {
			end()
			return errors.Join(err, daemons.Wait())
		}
	}
	s.say("%d processes run", len(s.region.all))
	err := s.rounds(ctx)
	if err != nil {
		s.explain(context.WithoutCancel(ctx))
		end()
		return errors.Join(err, daemons.Wait())
	}
	end()
	if err := daemons.Wait(); err != nil {
		return err
	}
	return s.leftovers()
}

// rounds runs the rounds, and then checks that removed models leave nothing behind.
func (s *soak) rounds(ctx context.Context) error {
	if err := s.pushImages(ctx); err != nil {
		return err
	}
	if err := s.noteIdle(ctx); err != nil {
		return err
	}
	ctx, s.stop = context.WithCancelCause(ctx)
	watched := s.start(ctx, s.control, s.watchMemory)
	defer watched()
	used := s.start(ctx, s.watchFiles, s.watchReady, s.pullImages)
	defer used()
	// On a slow machine, too, each kind of fault happens ten times in 20 minutes.
	least := int(s.time / (4 * time.Minute))
	var took time.Duration // by the last round, to leave out a round that would end much too late
	for round := 0; round < least || time.Since(s.began)+took/2 < s.time; round++ {
		began := time.Now()
		if err := s.round(ctx, round); err != nil {
			return err
		}
		took = time.Since(began)
	}
	used()
	if s.fast && !s.sawRanges {
		return errors.New("no node has fetched a range from a neighbour: this machine is too slow for --fast")
	}
	return s.empty(ctx)
}

// start starts tasks. The returned function ends them, and waits for them.
func (s *soak) start(ctx context.Context, tasks ...func(context.Context)) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, task := range tasks {
		running.Go(func() { task(ctx) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// round causes the faults of one round, and then waits until everything works again.
func (s *soak) round(ctx context.Context, round int) error {
	began := time.Now()
	changing, quiet := context.WithCancel(ctx)
	defer quiet()
	busy, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	var tasks errgroup.Group
	tasks.Go(func() error { return s.changeModels(busy, changing.Done()) })
	all := plan(s.seed, round)
	for _, f := range all {
		if !pause(ctx, f.after) {
			break
		}
		tasks.Go(func() error { return s.strike(busy, f) })
	}
	quiet()
	late := time.AfterFunc(s.recover, func() {
		giveUp(fmt.Errorf("round %d does not end within %s: a process does not start, or a push does not end", round+1, s.recover))
	})
	defer late.Stop()
	if err := tasks.Wait(); err != nil || busy.Err() != nil {
		return errors.Join(context.Cause(busy), err)
	}
	broken := time.Since(began)
	if err := s.recovered(ctx); err != nil {
		return fmt.Errorf("after round %d: %w", round+1, err)
	}
	s.countRanges(ctx)
	s.say("round %d: %d faults in %.0f s, all was well %.0f s later", round+1, len(all), broken.Seconds(), (time.Since(began) - broken).Seconds())
	return nil
}

// strike makes a fault happen.
func (s *soak) strike(ctx context.Context, f fault) error {
	of := s.region.of(f.role)
	if f.what == flip { // only a scrub finds it
		of = slices.DeleteFunc(of, func(d *daemon) bool { return d.noScrub })
	}
	d := of[f.pick%len(of)]
	s.mu.Lock()
	s.faults[f.kind]++
	s.mu.Unlock()
	s.log("%s %s for %.1f s", f.what, d.host.Name, f.lasts.Seconds())
	switch f.what {
	case flip, change, cut, remove:
		return s.harm(ctx, d, f)
	case trickle:
		return s.trickle(ctx, d)
	}
	if err := d.strike(ctx, f); err != nil {
		return fmt.Errorf("%s: %w", f.kind, err)
	}
	return nil
}

// fail ends the soak with an error.
func (s *soak) fail(format string, args ...any) { s.stop(fmt.Errorf(format, args...)) }

func (s *soak) count(what string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[what]++
}

// countRanges counts the nodes that have taken the fast path since their last start.
func (s *soak) countRanges(ctx context.Context) {
	for _, n := range s.region.nodes {
		n.mu.Lock()
		p := n.running
		n.mu.Unlock()
		if p == nil {
			continue
		}
		if bytes, err := p.Metric(ctx, "shoal_peer_range_bytes_total"); err == nil && bytes > 0 {
			s.sawRanges = true
			s.count("nodes that had fetched ranges from neighbours at the end of a round")
		}
	}
}

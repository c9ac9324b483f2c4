package memory

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// Tree is the folder of a model.
type Tree struct {
	Name     string // in metrics
	Dir      string
	Keep     bool // keep the model in memory, as much of it as fits
	InUse    bool // a Pod uses the model, so its pages are never dropped
	Priority int  // pages of less important models are dropped to make room for more important ones
	// Copy lists the folders of another program's copy of the model, separated as in PATH. If there are any, Pods read
	// these, and Dir only identifies the model.
	Copy string
}

// folders returns the folders whose files Pods read.
func (t Tree) folders() []string {
	if t.Copy != "" {
		return filepath.SplitList(t.Copy)
	}
	return []string{t.Dir}
}

// KeeperConfig says which models a Keeper looks after.
type KeeperConfig struct {
	// Trees returns the models, the most important ones first. It is called before every round. nil means that there
	// are none.
	Trees func() []Tree
	// OtherFiles is a folder with other files whose pages may count as used memory, such as models that are being fetched. ""
	// means none.
	OtherFiles string
	// Budget is how many bytes all kept models together may have in memory. 0 means no limit. Reserve, Parallel and
	// Wait are as in Config.
	Budget, Reserve int64
	Parallel        int
	Wait            func(ctx context.Context, n int) error
	// Thresholds returns the kubelet's current thresholds, which the Keeper adds to DefaultReserve. nil means that they
	// are not known. If Reserve is set, it counts instead of both.
	Thresholds func() Thresholds
	// Interval is the time between two rounds. 0 means 5 s, so that a model that the kernel has dropped is back within
	// about 10 s. With hundreds of files, it is up to three times as long.
	Interval time.Duration
	// Registerer gets the metrics. nil means none.
	Registerer prometheus.Registerer
	// Logger may be nil.
	Logger *slog.Logger
}

// State is the Keeper's latest measurement of a model.
type State struct {
	InMemory, Total int64  // bytes
	Read            int64  // bytes that were read for the model since the start
	Stopped         string // as in Result

	pause   time.Duration // between two tries, if pages do not stay in memory
	retryAt time.Time     // the next try
}

// Keeper measures models, and loads those that should be in memory. It also relieves memory pressure (pressure.go).
type Keeper struct {
	cfg        KeeperConfig
	log        *slog.Logger
	limits     func() (limits, error)               // readLimits, except in tests
	deactivate func(f *os.File, off, n int64) error // deactivate, except in tests

	mu     sync.Mutex
	states map[string]State  // by Tree.Dir
	names  map[string]string // Tree.Name by Tree.Dir
}

const (
	// retryMin and retryMax limit the pause between two tries to load a model whose pages do not stay in memory.
	retryMin, retryMax = 10 * time.Second, 5 * time.Minute
	// After each round, the Keeper rests at least restFactor times as long as the round took. So it takes at most a
	// twentieth of a CPU.
	restFactor = 20
)

// NewKeeper returns a Keeper. Call Run to start it.
func NewKeeper(cfg KeeperConfig) (*Keeper, error) {
	if cfg.Trees == nil {
		cfg.Trees = func() []Tree { return nil }
	}
	if cfg.Interval <= 0 {
		cfg.Interval = 5 * time.Second
	}
	if cfg.Reserve > 0 || cfg.Thresholds == nil {
		fixed := Thresholds{Complete: cfg.Reserve > 0}
		cfg.Thresholds = func() Thresholds { return fixed }
	}
	if cfg.Reserve <= 0 {
		cfg.Reserve = DefaultReserve
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	k := &Keeper{cfg: cfg, log: cfg.Logger, states: map[string]State{}, names: map[string]string{}}
	k.limits, k.deactivate = readLimits, deactivate
	if cfg.Registerer != nil {
		if err := cfg.Registerer.Register(collector{k}); err != nil {
			return nil, err
		}
	}
	return k, nil
}

// State returns the latest measurement of the model in dir. ok is false if it was not measured yet.
func (k *Keeper) State(dir string) (s State, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s, ok = k.states[dir]
	return s, ok
}

// Run works until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	var both errgroup.Group
	both.Go(func() error { repeat(ctx, k.cfg.Interval, 3*k.cfg.Interval, k.loadModels); return nil })
	both.Go(func() error { k.guard(ctx); return nil }) // loading can wait for minutes
	return both.Wait()
}

// repeat calls work until ctx ends. The time between two calls is at least interval. work returns how long it kept a
// CPU busy. The time grows up to relaxed if that keeps work below a thousandth of a CPU, as on a node with many files.
func repeat(ctx context.Context, interval, relaxed time.Duration, work func(context.Context) time.Duration) {
	for ctx.Err() == nil {
		busy := work(ctx)
		concurrent.Sleep(ctx, max(interval, min(relaxed, 1000*busy), restFactor*busy), nil)
	}
}

// loadModels measures every model, and loads what is missing of those that should be in memory. It returns how long it
// took, without the time for reading.
func (k *Keeper) loadModels(ctx context.Context) time.Duration {
	began := time.Now()
	trees := k.cfg.Trees()
	cached := k.measureAll(ctx, trees)
	var reading time.Duration
	left := k.cfg.Budget
	for i, t := range trees {
		s, known := k.State(t.Dir)
		if !t.Keep || !known || ctx.Err() != nil {
			continue
		}
		missing := s.Total - s.InMemory
		if k.cfg.Budget > 0 {
			missing = min(missing, left-s.InMemory)
		}
		if missing > 0 && !time.Now().Before(s.retryAt) {
			cached -= k.makeRoom(ctx, trees, i, cached, missing)
			before, start := s, time.Now()
			s = k.loadModel(ctx, t, s, Config{
				Budget: left, Reserve: k.cfg.Reserve, Others: cached - s.InMemory, Parallel: k.cfg.Parallel, Wait: k.cfg.Wait,
			})
			cached += s.InMemory - before.InMemory
			if s.Read > before.Read {
				reading += time.Since(start)
			}
		}
		if k.cfg.Budget > 0 {
			left = max(1, left-s.InMemory)
		}
	}
	k.removeStatesExcept(trees)
	return time.Since(began) - reading
}

// measureAll measures every model, and returns how many bytes they have in memory together. A file that several models
// share counts once.
func (k *Keeper) measureAll(ctx context.Context, trees []Tree) (cached int64) {
	seen := map[inode]bool{}
	for _, t := range trees {
		for _, file := range k.measureModel(ctx, t) {
			if !seen[file.id] {
				cached += file.InMemory
			}
			seen[file.id] = true
		}
	}
	return cached
}

// measureModel saves how much of a model is in memory, and returns its files.
func (k *Keeper) measureModel(ctx context.Context, t Tree) []File {
	files, err := measureFolders(ctx, t.folders())
	if err != nil {
		if ctx.Err() == nil {
			k.log.Warn("cannot measure how much of a model is in memory", "model", t.Name, "error", err)
		}
		return nil
	}
	s, _ := k.State(t.Dir)
	s.InMemory, s.Total = Sum(files)
	k.saveState(t, s)
	return files
}

// loadModel loads what is missing of a model. If the kernel drops the pages at once, the pause before the next try
// grows each time.
func (k *Keeper) loadModel(ctx context.Context, t Tree, s State, cfg Config) State {
	result, err := loadFolders(ctx, t.folders(), cfg, k.cfg.Thresholds())
	if err != nil {
		if ctx.Err() == nil {
			k.log.Warn("cannot load a model into memory", "model", t.Name, "error", err)
		}
		return s
	}
	if result.Stopped != "" && result.Stopped != s.Stopped {
		k.log.Info("a model is not completely in memory", "model", t.Name, "why", result.Stopped)
	}
	if result.Read > 0 {
		s.pause = nextPause(s.pause, result.InMemory-s.InMemory, result.Read)
		s.retryAt = time.Now().Add(s.pause)
	}
	s.InMemory, s.Total, s.Stopped = result.InMemory, result.Total, result.Stopped
	s.Read += result.Read
	k.saveState(t, s)
	return s
}

// nextPause returns the pause after a try that read `read` bytes, of which `stayed` bytes are still in memory. `last`
// is the pause before the try. Example: after a pause of 20 s, 100 bytes were read and 30 stayed. Then the next pause
// is 40 s. If 50 or more had stayed, there would be no pause.
func nextPause(last time.Duration, stayed, read int64) time.Duration {
	if stayed >= read/2 {
		return 0
	}
	return min(max(2*last, retryMin), retryMax)
}

func (k *Keeper) saveState(t Tree, s State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.states[t.Dir], k.names[t.Dir] = s, t.Name
}

// removeStatesExcept removes the states of all models that are not in trees.
func (k *Keeper) removeStatesExcept(trees []Tree) {
	seen := map[string]bool{}
	for _, t := range trees {
		seen[t.Dir] = true
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.states, func(dir string, _ State) bool { return !seen[dir] })
	maps.DeleteFunc(k.names, func(dir string, _ string) bool { return !seen[dir] })
}

package endpoint

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// Watch keeps containerd pulling through the endpoint. It follows containerd's configuration and the folders of
// registries as they change, and writes blocks only where they change nothing else. Whatever it cannot do is a Problem
// and not an error, because the peer's other work does not depend on containerd.
type Watch struct {
	File string // containerd's configuration
	// Dir is the folder of registry hosts, or Auto. If config_path names it together with others, all of them are used.
	Dir string
	// Root is where this process sees the node's file system, such as /host. It is "" on the node itself.
	Root string
	// Target is what the blocks say. Without it, Watch only reads.
	Target *Target
	// Registerer and Logger may be nil.
	Registerer prometheus.Registerer
	Logger     *slog.Logger

	checking sync.Mutex
	last     atomic.Pointer[checkResult]
}

// Target is the endpoint that containerd should ask first.
type Target struct {
	Address  string // https://IP:PORT
	Identity *Identity
	// Registries are the registries that containerd pulls through the endpoint. An empty list means all.
	Registries []string
	// Routes has further addresses for some registries. It may be nil.
	Routes *Routes
}

// checkResult is the result of one check.
type checkResult struct {
	configured bool
	problems   []Problem
	known      []Hosts           // the folders that may have blocks
	texts      map[string]string // see update.texts
	routes     map[string]string // see Routes.addresses
}

// watchInterval is how often the files are read. A certificate that somebody adds next to Shoal's hosts.toml has no
// effect for that long. The kubelet repeats a failed pull after ten seconds.
const watchInterval = 2 * time.Second

// Run configures containerd until ctx ends. The blocks stay: without an answer, containerd asks the registry.
func (w *Watch) Run(ctx context.Context) error {
	if w.Logger == nil {
		w.Logger = slog.New(slog.DiscardHandler)
	}
	w.check()
	if w.Registerer != nil {
		reads := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "shoal_endpoint_containerd_configured",
			Help: "1 if the hosts.toml files of the endpoint are written and containerd's configuration makes it read them, else 0.",
		}, func() float64 {
			if w.last.Load().configured {
				return 1
			}
			return 0
		})
		if err := w.Registerer.Register(reads); err != nil {
			return err
		}
	}
	for range concurrent.Ticks(ctx, watchInterval, nil) {
		w.check()
	}
	return nil
}

// Checked reports whether Run has configured containerd once, or has found out why it cannot.
func (w *Watch) Checked() bool { return w.last.Load() != nil }

// Problems returns why containerd does not pull through the endpoint.
func (w *Watch) Problems() []Problem {
	if last := w.last.Load(); last != nil {
		return slices.Clone(last.problems)
	}
	return nil
}

// WriteRoutes returns when the blocks have the current routes of Target, as far as they can be written.
func (w *Watch) WriteRoutes() {
	w.checking.Lock()
	defer w.checking.Unlock()
	if last := w.last.Load(); last != nil && !maps.Equal(last.routes, w.Target.Routes.addresses()) {
		w.checkLocked()
	}
}

// check reads the configuration, updates the blocks, and logs the problems if they have changed.
func (w *Watch) check() {
	w.checking.Lock()
	defer w.checking.Unlock()
	w.checkLocked()
}

func (w *Watch) checkLocked() {
	var before, now checkResult
	if last := w.last.Load(); last != nil {
		before = *last
	}
	c, err := ReadContainerdAt(w.Root, w.File)
	if err != nil {
		now.problems = []Problem{{Reason: ReasonConfig, Message: fmt.Sprintf("containerd's configuration cannot be read (%v): "+
			"correct it, or name the right file in peer.containerd.configFile (--containerd-toml). %s", err, otherRuntime)}}
		c = Containerd{File: w.File}
	} else {
		dir := w.Dir
		if dir == Auto {
			dir = ""
		}
		now.problems = c.Problems(dir)
		now.configured, _ = c.check(dir, c.likelyRelease())
	}
	if w.Target != nil {
		now.problems = append(now.problems, w.Target.Routes.review(time.Now())...)
		now.routes = w.Target.Routes.addresses()
		u := update{
			Target: w.Target, log: w.Logger, previous: before.texts, routes: now.routes,
			texts: map[string]string{}, wanted: map[string]bool{},
		}
		now.known = w.updateFolders(&u, c, before.known)
		now.texts, now.problems = u.texts, append(now.problems, u.problems()...)
		now.configured = now.configured && len(u.failed) == 0
	}
	if w.last.Swap(&now) == nil || !slices.Equal(before.problems, now.problems) {
		w.log(&now)
	}
}

// updateFolders updates the folders that containerd reads, and restores those of `known` that it does not read. It
// returns the folders that may have blocks afterwards.
func (w *Watch) updateFolders(u *update, c Containerd, known []Hosts) []Hosts {
	paths := w.paths(c)
	dirs := slices.Concat(paths...)
	count := len(hostsAt(w.Root, dirs))
	for _, h := range known {
		dirs = append(dirs, h.Dir)
	}
	all := hostsAt(w.Root, append(dirs, c.knownDirs(w.Dir)...))
	used := slices.Clone(all[:count])
	for _, path := range paths {
		u.run(slices.DeleteFunc(slices.Clone(used), func(h Hosts) bool { return !slices.Contains(path, h.Dir) }))
	}
	for _, h := range all[count:] {
		if _, err := h.Uninstall(); err != nil {
			u.failed = append(u.failed, fmt.Errorf("%s: %w", h.Dir, withoutPath(err)))
			used = append(used, h)
		}
	}
	return used
}

// paths returns the folders that get blocks, in the form of Containerd.paths.
func (w *Watch) paths(c Containerd) [][]string {
	paths, dir := c.paths(), filepath.Clean(w.Dir)
	if w.Dir == Auto {
		return paths
	}
	if i := slices.IndexFunc(paths, func(path []string) bool { return slices.Contains(path, dir) }); i >= 0 {
		return paths[i : i+1]
	}
	// The user may know better. But a configuration that is not known may name both usual folders, as on EKS.
	if others, _ := nodeRoot(w.Root).readDir(dockerDir); dir == UsualDir && len(others) > 0 {
		return nil
	}
	if abs, err := filepath.Abs(dir); err == nil { // blocks name files in the folder
		dir = abs
	}
	return [][]string{{dir}}
}

func (w *Watch) log(result *checkResult) {
	if len(result.problems) == 0 {
		w.Logger.Info("containerd pulls through this peer", "file", w.File)
	}
	for _, p := range result.problems {
		if result.configured && p.Reason == ReasonConfig {
			w.Logger.Info("other versions of containerd would not pull through Shoal", "since", p.Since, "before", p.Before, "error", p.Message)
			continue
		}
		w.Logger.Warn("containerd may not pull through Shoal", "error", p.Message)
	}
}

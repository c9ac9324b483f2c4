package endpoint

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Watch checks from time to time whether containerd's configuration makes it read the folder of registry hosts.
// If containerd does not read it, the hosts.toml files have no effect, and containerd silently pulls from the
// registries.
type Watch struct {
	File string // containerd's configuration
	Dir  string // the folder of registry hosts
	// Registerer and Logger may be nil.
	Registerer prometheus.Registerer
	Logger     *slog.Logger

	last atomic.Pointer[checkResult]
}

// checkResult is the result of one check.
type checkResult struct {
	reads    bool
	sentence string // what containerd does, or what has to be changed
	before   string // only versions of containerd before this one need the change; "" means all versions
}

// watchInterval is how often the configuration is read. It changes only when a person changes it.
const watchInterval = 30 * time.Second

// Run checks the configuration until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	if w.Logger == nil {
		w.Logger = slog.New(slog.DiscardHandler)
	}
	w.check()
	if w.Registerer != nil {
		reads := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "shoal_endpoint_containerd_configured",
			Help: "1 if containerd's configuration makes it read the hosts.toml files of the endpoint, else 0.",
		}, func() float64 {
			if w.last.Load().reads {
				return 1
			}
			return 0
		})
		if err := w.Registerer.Register(reads); err != nil {
			return err
		}
	}
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			w.check()
		}
	}
}

// Problem returns what has to be changed so that containerd reads the folder, or "". If before is not "", only versions
// of containerd before that one need the change.
func (w *Watch) Problem() (sentence, before string) {
	if last := w.last.Load(); last != nil && !last.reads {
		return last.sentence, last.before
	}
	return "", ""
}

// check reads the configuration, and logs the result if it has changed.
func (w *Watch) check() {
	var now checkResult
	c, err := ReadContainerd(w.File)
	if err != nil {
		now.sentence = "containerd's configuration cannot be read, so it is not known whether it pulls through Shoal: " + err.Error()
	} else {
		now.reads, now.sentence = c.Reads(w.Dir)
		if c.ByDefault(w.Dir) {
			now.before = DefaultSince
		}
	}
	if before := w.last.Swap(&now); before != nil && *before == now {
		return
	}
	if now.reads {
		w.Logger.Info(now.sentence)
		return
	}
	w.Logger.Warn("containerd may not pull through Shoal", "error", errors.New(now.sentence))
}

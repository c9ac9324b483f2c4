package layers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file fetches the finished layers of models that are still being packed or copied. Package
// peer passes it wire.DesiredReply.Unfinished. The task of the finished model then finds these
// layers in the store.
//
// This only saves time. Nothing is made available, confirmed or pinned, and any model may take the
// space. If the model is never finished, the store removes its layers like all others that no model
// needs.

const (
	// linger is how long the layers of a model stay open after it has left the list. The Pod that gets the finished
	// model has to be scheduled first.
	linger = time.Minute
	// checkInterval is how often a download checks whether there is another layer to begin.
	checkInterval = 100 * time.Millisecond
	// maxLayers limits the layers of one model, whose source may change between two tries of the packing.
	maxLayers = 2 * model.MaxLayers
)

var afterFailure = retry.Policy{Base: time.Second, Max: time.Minute}

// UnfinishedFetcher runs a download for each unfinished model. Its exported fields are required.
type UnfinishedFetcher struct {
	Registries *transfer.Registries
	Transfers  *transfer.Manager
	// LayersAtOnce limits the incomplete layers of a model.
	LayersAtOnce func() int
	// Held reports whether a model with this priority should leave the link to others.
	Held func(priority int) bool
	Log  *slog.Logger

	mu        sync.Mutex
	downloads map[string]*download // by name
}

// download is one unfinished model.
type download struct {
	model  atomic.Pointer[wire.DesiredModel] // nil while it is not in the list
	stop   context.CancelFunc
	ended  chan struct{}
	leave  *time.Timer // set while the model is not in the list; guarded by Fetcher.mu
	layers Set
	opened map[store.Key]bool
}

// Want replaces the list of models. Downloads end with ctx.
func (f *UnfinishedFetcher) Want(ctx context.Context, models []wire.DesiredModel) {
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.downloads
	f.downloads = map[string]*download{}
	for _, m := range models {
		d := before[m.Name]
		if d == nil || d.leave != nil && !d.leave.Stop() {
			d = f.start(ctx, d)
		}
		d.model.Store(&m)
		f.downloads[m.Name], d.leave = d, nil
	}
	for name, d := range before {
		if f.downloads[name] != nil || d.hasEnded() {
			continue
		}
		f.downloads[name] = d
		if d.leave == nil {
			d.model.Store(nil)
			d.leave = time.AfterFunc(linger, d.stop)
		}
	}
}

// start begins a download. previous is one for the same model that is ending, or nil.
func (f *UnfinishedFetcher) start(ctx context.Context, previous *download) *download {
	d := &download{ended: make(chan struct{}), opened: map[store.Key]bool{}}
	ctx, d.stop = context.WithCancel(ctx)
	go func() {
		defer close(d.ended)
		defer d.layers.Close()
		defer d.stop()
		if previous != nil {
			<-previous.ended
		}
		f.follow(ctx, d)
	}()
	return d
}

func (d *download) hasEnded() bool {
	select {
	case <-d.ended:
		return true
	default:
		return false
	}
}

// PassTraffic lets a newly opened layer of a finished model count the bytes that came early.
func (f *UnfinishedFetcher) PassTraffic(name string, to *transfer.Layer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if d := f.downloads[name]; d != nil {
		d.layers.PassTraffic(to)
	}
}

// GiveUp ends all downloads, and returns when the store may remove their layers. They do not begin again while their
// models stay in the list.
func (f *UnfinishedFetcher) GiveUp() {
	f.mu.Lock()
	all := slices.Collect(maps.Values(f.downloads))
	f.mu.Unlock()
	for _, d := range all {
		d.stop()
	}
	for _, d := range all {
		<-d.ended
	}
}

// follow opens the layers of each new file table, until ctx ends or the disk has no room.
func (f *UnfinishedFetcher) follow(ctx context.Context, d *download) {
	done, failures := "", 0
	for pause := time.Duration(0); retry.Sleep(ctx, pause) == nil; {
		m := d.model.Load()
		pause = checkInterval
		if m == nil || m.Reference == done {
			continue
		}
		err := f.openLayers(ctx, d, m)
		if now := d.model.Load(); err == nil || now == nil || now.Reference != m.Reference { // a mirror gives only the newest table
			done, failures = m.Reference, 0
			continue
		}
		if failures == 0 && ctx.Err() == nil {
			f.Log.Info("layers of an unfinished model cannot be fetched", "model", m.Name, "error", err)
		}
		if errors.Is(err, store.ErrNoSpace) {
			return
		}
		pause, failures = afterFailure.Pause(failures), failures+1
	}
}

// openLayers starts the transfers of the layers in a file table. It does not wait for the last ones.
func (f *UnfinishedFetcher) openLayers(ctx context.Context, d *download, m *wire.DesiredModel) error {
	repos, table, err := f.Registries.Open(m.Reference, nil)
	if err != nil {
		return err
	}
	defer repos.Close()
	listed, err := transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) ([]model.Layer, error) {
		return model.FetchUnfinishedTable(ctx, r, digest.Digest(table))
	})
	if err != nil {
		return fmt.Errorf("file table %s: %w", table, err)
	}
	held := func() bool { return f.Held(m.Priority) }
	for _, l := range listed {
		spec := store.Spec{Digest: l.Digest, Size: l.Size, Root: l.Root, Layer: &l}
		if d.opened[spec.Key()] || len(d.opened) == maxLayers {
			continue
		}
		for d.layers.Running() >= f.LayersAtOnce() || held() {
			if err := retry.Sleep(ctx, checkInterval); err != nil {
				return err
			}
		}
		if err := checkLayer(ctx, f.Registries.RankFor(repos, l.Digest), l); err != nil {
			return err
		}
		layer, err := f.Transfers.Open(ctx, transfer.Request{Spec: spec, Reference: m.Reference, Held: held})
		if err != nil {
			return err
		}
		d.layers.Add(layer)
		d.opened[spec.Key()] = true
	}
	return nil
}

// checkLayer asks the registry before a layer takes space, or comes from a neighbour. A table can claim anything.
func checkLayer(ctx context.Context, repos transfer.Repositories, l model.Layer) error {
	info, err := transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (registry.BlobInfo, error) {
		return r.StatBlob(ctx, l.Digest, nil)
	})
	if err == nil && info.Size != l.Size {
		err = fmt.Errorf("layer %s has %d bytes in the file table, and %d in its registry", l.Digest, l.Size, info.Size)
	}
	return err
}

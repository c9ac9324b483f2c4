// Package room decides which models get the disk of a node. Package peer has a Claim for each model, and
// lists how much it needs them. The Manager pins their images and reserves their space, also for containerd's
// copies.
//
// A model that a Pod uses is never removed. A preloaded model makes room only for a more important one, or
// when the disk is too full, and it comes back only after something has changed.
package room

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/containerd/pullthrough"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/state"
)

// Config holds the dependencies and settings of a Manager. peer.Config describes the fields of the same names.
type Config struct {
	Store *store.Store
	Saved state.Folder
	// Pulled has the blobs that containerd has pulled.
	Pulled *pullthrough.Server
	// GiveUpImages releases the container images that the node fetches ahead, if they have atLeast bytes. It may be nil.
	GiveUpImages func(atLeast int64)
	// GiveUpUnfinished releases the layers of models that are still being packed. It may be nil.
	GiveUpUnfinished func()
	// Pinning is held while pins in the store change. The node holds it for the pins of volumes, too.
	Pinning sync.Locker
	// Demands returns what the node needs now. It may be called while Pinning is held.
	Demands func() Demands

	KeepPulled, MaxRefetchWait time.Duration
	ContainerdSocket           string
	KeepFree                   func(folder string) (int64, error)
	Now                        func() time.Time
	Log                        *slog.Logger
}

// Manager shares the disk among the claims of a node.
type Manager struct {
	cfg             Config
	removals        *removals
	unusedByKubelet cachedSize
	makingRoom      *semaphore.Weighted // a mutex: held while room is made for a model; taken before Config.Pinning
}

// NewManager returns a Manager that remembers the removals of the last run.
func NewManager(cfg Config) *Manager {
	return &Manager{cfg: cfg, removals: loadRemovals(cfg.Saved, cfg.Log), makingRoom: semaphore.NewWeighted(1)}
}

// diskInterval is how often the node checks whether its disk is too full. The kubelet checks every 10 s, and evicts
// Pods if the disk is too full.
const diskInterval = 5 * time.Second

// Run enforces the limits of the store, even if other programs fill the disk, and removes layers that no model
// needs. It calls fits while there is room for a removed model that a Pod waits for. It returns when ctx ends.
func (m *Manager) Run(ctx context.Context, fits func(*Claim)) error {
	started, failed := time.Now(), false
	for retry.SleepAbout(ctx, diskInterval) {
		err := errors.Join(m.KeepLimits(ctx), m.followRemovals(fits))
		if time.Since(started) > m.cfg.KeepPulled { // by then, the kubelet has requested the volumes of waiting Pods again
			_, orphans := m.cfg.Store.RemoveOrphans(ctx, time.Now().Add(-m.cfg.KeepPulled), m.neededLayers())
			err = errors.Join(err, orphans)
		}
		if err != nil && !failed && ctx.Err() == nil {
			m.cfg.Log.Warn("the disk is too full, and Shoal cannot free more", "error", err)
		}
		failed = err != nil
	}
	return ctx.Err()
}

// neededLayers returns the layers of all models that the node should have, except for models for which the disk has no
// room.
func (m *Manager) neededLayers() map[store.Key]bool {
	layers := map[store.Key]bool{}
	for _, d := range m.cfg.Demands().Wanted {
		if img := d.pinned(); img != nil {
			for _, spec := range img.Specs() {
				layers[spec.Key()] = true
			}
		}
	}
	return layers
}

// KeepLimits removes models until the limits of the store hold: first those that the node need not have, then those
// that makeRoom gives up.
func (m *Manager) KeepLimits(ctx context.Context) error {
	_, err := m.cfg.Store.EnforceLimits(ctx)
	if !errors.Is(err, store.ErrNoSpace) {
		return err
	}
	if err := m.makingRoom.Acquire(ctx, 1); err != nil {
		return err
	}
	defer m.makingRoom.Release(1)
	if _, err := m.makeRoom(ctx, nil, AwaitedPriority); err != nil {
		return err
	}
	_, err = m.cfg.Store.EnforceLimits(ctx)
	return err
}

// Reserve pins an image and reserves disk space for all of it, before anything is fetched. If necessary, it gives up
// preloaded models with a lower priority. The caller calls release when its attempt ends.
func (m *Manager) Reserve(ctx context.Context, c *Claim, img *image.Image) (release func(), err error) {
	if err := m.makingRoom.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer m.makingRoom.Release(1)
	c.noRoom.Store(false)
	if err := m.pin(c, img); err != nil {
		return nil, err
	}
	if err := m.checkRemoval(ctx, c, img); err != nil {
		return nil, err
	}
	missing, err := m.makeRoom(ctx, img.Specs(), m.cfg.Demands().of(c).Priority)
	if err != nil {
		return nil, err
	}
	if missing > 0 {
		return nil, nodereport.NoRoomError{Missing: missing}
	}
	if release, err = m.cfg.Store.ReserveSpace(ctx, img.Manifest(), img.Specs()); err == nil {
		m.removals.noteReturn(img.Manifest(), m.cfg.Now())
	}
	return release, err
}

// makeRoom removes what no Pod uses until there is room for `layers`. It returns how many bytes are still
// missing. It removes, in this order:
//
//  1. models that the node need not have any more or that are unfinished, and blobs that containerd has pulled
//  2. container images that are fetched ahead, and then preloaded models with a priority lower than `below`
//
// makeRoom skips step 2 if the layers would not fit even after that step. m.makingRoom is held.
func (m *Manager) makeRoom(ctx context.Context, layers []store.Spec, below int) (missing int64, err error) {
	missing, err = m.cfg.Store.MissingSpace(layers, 0, nil)
	if err == nil && missing > 0 {
		if err := m.dropUnneeded(ctx, layers); err != nil {
			return 0, err
		}
		missing, err = m.cfg.Store.MissingSpace(layers, 0, nil)
	}
	if err == nil && missing > 0 && m.cfg.GiveUpImages != nil {
		missing, err = m.giveUpImages(layers, below)
	}
	if err != nil || missing <= 0 {
		return missing, err
	}
	preloaded := m.cfg.Demands().preloaded(below)
	removals, missing, err := chooseRemovals(manifestsOf(preloaded), func(manifests []digest.Digest) (int64, error) {
		return m.cfg.Store.MissingSpace(layers, 0, manifests)
	})
	if err != nil || missing > 0 && len(layers) > 0 {
		return missing, err
	}
	for _, c := range preloaded {
		manifest := c.Image().Manifest()
		if !slices.Contains(removals, manifest) {
			continue
		}
		c.log.Warn("a preloaded model is removed, because the disk is too full", "digest", manifest)
		if err := m.GiveUp(ctx, c.Claim); err != nil {
			return 0, err
		}
	}
	return missing, nil
}

// giveUpImages is the part of makeRoom for container images.
func (m *Manager) giveUpImages(layers []store.Spec, below int) (missing int64, err error) {
	if len(layers) > 0 {
		displaceable := manifestsOf(m.cfg.Demands().preloaded(below))
		if missing, err = m.cfg.Store.MissingSpace(layers, 0, displaceable); err != nil {
			return 0, err
		}
	}
	m.cfg.GiveUpImages(missing)
	m.cfg.Pulled.RemoveIdle(layers)
	return m.cfg.Store.MissingSpace(layers, 0, nil)
}

// dropUnneeded releases unfinished models, and removes the blobs that containerd has pulled, except `keep`. Then it waits
// until the models that are not wanted any more are released. Each leaves its swarms first, and then unpins its image.
func (m *Manager) dropUnneeded(ctx context.Context, keep []store.Spec) error {
	if m.cfg.GiveUpUnfinished != nil {
		m.cfg.GiveUpUnfinished()
	}
	m.cfg.Pulled.RemoveIdle(keep)
	for _, d := range m.cfg.Demands().Leaving {
		select {
		case <-d.Released:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// checkRemoval returns an nodereport.NoRoomError if the node has removed the image, and nothing has changed since.
func (m *Manager) checkRemoval(ctx context.Context, c *Claim, img *image.Image) error {
	r, known := m.removals.get(img.Manifest())
	if !known || r.IsBack || m.cfg.Demands().of(c).Awaited || m.cfg.Store.HasBlobs(img.Specs()) {
		return nil
	}
	room, err := m.room(c, img)
	if err == nil && room < r.Margin {
		if err = m.dropUnneeded(ctx, img.Specs()); err == nil {
			room, err = m.room(c, img)
		}
	}
	if err != nil {
		return err
	}
	return m.removals.check(img.Manifest(), room, m.cfg.Now(), m.cfg.MaxRefetchWait)
}

// room returns the room of an image, as type removal defines it. Models that it may displace count as room, and so does
// its second copy. So the result changes only with what others do.
func (m *Manager) room(c *Claim, img *image.Image) (int64, error) {
	s := m.cfg.Store
	all := m.cfg.Demands()
	own := all.of(c)
	displaceable := manifestsOf(all.preloaded(own.Priority))
	if s.HasBlobs(img.Specs()) {
		missing, err := s.MissingSpace(nil, 0, displaceable)
		return c.copyBytes.Load() - missing, err
	}
	missing, err := s.MissingSpace(img.Specs(), 0, displaceable)
	if r, _ := m.removals.get(img.Manifest()); !own.ImageVolume {
		missing -= r.Copy // with another kind of volume, it needs none
	}
	return -missing, err
}

// followRemovals measures the room of the images that were removed. Attempts are too rare to see each time that the disk
// is full.
func (m *Manager) followRemovals(fits func(*Claim)) error {
	rooms := map[digest.Digest]int64{}
	for _, d := range m.cfg.Demands().Wanted {
		img := d.Image()
		if img == nil {
			continue
		}
		if _, known := m.removals.get(img.Manifest()); !known {
			continue
		}
		room, err := m.room(d.Claim, img)
		if err != nil {
			return err
		}
		if other, ok := rooms[img.Manifest()]; !ok || room > other { // several models may have the image
			rooms[img.Manifest()] = room
		}
		if d.Awaited && room >= 0 {
			fits(d.Claim)
		}
	}
	m.removals.observe(rooms, m.cfg.Now())
	return nil
}

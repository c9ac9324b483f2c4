package peer

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/internal/advice"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/tracker/wire"
)

// diskInterval is how often the node checks whether its disk is too full. The kubelet checks every 10 s, and evicts
// Pods if the disk is too full.
const diskInterval = 5 * time.Second

// watchDisk enforces the limits of the store, even if other programs fill the disk, and removes layers that no model
// needs. It returns when ctx ends.
func (p *Peer) watchDisk(ctx context.Context) error {
	started, failed := time.Now(), false
	for retry.SleepAbout(ctx, diskInterval) {
		err := errors.Join(p.keepLimits(ctx), p.followRemovals())
		if time.Since(started) > p.cfg.KeepPulled { // by then, the kubelet has requested the volumes of waiting Pods again
			_, orphans := p.cfg.Store.RemoveOrphans(ctx, time.Now().Add(-p.cfg.KeepPulled), p.neededLayers())
			err = errors.Join(err, orphans)
		}
		if err != nil && !failed && ctx.Err() == nil {
			p.log.Warn("the disk is too full, and Shoal cannot free more", "error", err)
		}
		failed = err != nil
	}
	return ctx.Err()
}

// neededLayers returns the layers of all models that the node should have, except for models for which the disk has no
// room.
func (p *Peer) neededLayers() map[store.Key]bool {
	layers := map[store.Key]bool{}
	for _, t := range p.allTasks() {
		if img := t.currentImage(); img != nil && !t.noRoom.Load() {
			for _, spec := range img.Specs() {
				layers[spec.Key()] = true
			}
		}
	}
	return layers
}

// keepLimits removes models until the limits of the store hold: first those that the node need not have, then those
// that makeRoom gives up.
func (p *Peer) keepLimits(ctx context.Context) error {
	_, err := p.cfg.Store.EnforceLimits(ctx)
	if !errors.Is(err, store.ErrNoSpace) {
		return err
	}
	if err := p.makingRoom.Acquire(ctx, 1); err != nil {
		return err
	}
	defer p.makingRoom.Release(1)
	if _, err := p.makeRoom(ctx, nil, awaitedPriority); err != nil {
		return err
	}
	_, err = p.cfg.Store.EnforceLimits(ctx)
	return err
}

// reserve pins an image and reserves disk space for all of it, before anything is fetched. If necessary, it gives up
// preloaded models with a lower priority. The caller calls release when its attempt ends.
func (t *task) reserve(ctx context.Context, img *image.Image) (release func(), err error) {
	p := t.peer
	if err := p.makingRoom.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer p.makingRoom.Release(1)
	t.noRoom.Store(false)
	if err := t.pin(img); err != nil {
		return nil, err
	}
	if err := t.checkRemoval(ctx, img); err != nil {
		return nil, err
	}
	priority, _ := t.urgency()
	missing, err := p.makeRoom(ctx, img.Specs(), priority)
	if err != nil {
		return nil, err
	}
	if missing > 0 {
		return nil, advice.NoRoomError{Missing: missing}
	}
	if release, err = p.cfg.Store.ReserveSpace(ctx, img.Manifest(), img.Specs()); err == nil {
		p.removals.noteReturn(img.Manifest(), p.now())
	}
	return release, err
}

// urgency returns the model's priority, and whether a Pod waits for it: on this node, or to be scheduled here.
func (t *task) urgency() (priority int, awaited bool) {
	awaited = t.isAwaited() // the task may not have awaitedPriority yet
	t.peer.mu.Lock()
	defer t.peer.mu.Unlock()
	awaited = awaited || slices.ContainsFunc(t.peer.desired, func(m wire.DesiredModel) bool {
		return m.Awaited && m.Reference == t.model.Reference
	})
	return t.model.Priority, awaited || t.model.Priority == awaitedPriority
}

// makeRoom removes what no Pod uses until there is room for `layers`. It returns how many bytes are still
// missing. It removes, in this order:
//
//  1. models that the node need not have any more, and blobs that containerd has pulled
//  2. preloaded models with a priority lower than `below`
//
// makeRoom skips step 2 if the layers would not fit even after that step. p.makingRoom is held.
func (p *Peer) makeRoom(ctx context.Context, layers []store.Spec, below int) (missing int64, err error) {
	missing, err = p.cfg.Store.MissingSpace(layers, 0, nil)
	if err == nil && missing > 0 {
		if err := p.dropUnneeded(ctx, layers); err != nil {
			return 0, err
		}
		missing, err = p.cfg.Store.MissingSpace(layers, 0, nil)
	}
	if err != nil || missing <= 0 {
		return missing, err
	}
	preloaded := p.preloadedTasks(below)
	removals, missing, err := chooseRemovals(preloaded, func(manifests []digest.Digest) (int64, error) {
		return p.cfg.Store.MissingSpace(layers, 0, manifests)
	})
	if err != nil || missing > 0 && len(layers) > 0 {
		return missing, err
	}
	for _, t := range preloaded {
		manifest := t.currentImage().Manifest()
		if !slices.Contains(removals, manifest) {
			continue
		}
		t.log.Warn("a preloaded model is removed, because the disk is too full", "digest", manifest)
		if err := t.giveUp(ctx); err != nil {
			return 0, err
		}
	}
	return missing, nil
}

// chooseRemovals chooses the images to remove, and returns how many bytes are still missing then. `tasks` begins with
// the least important one. `lacking` returns how many bytes would be missing if the given images were removed.
//
// It starts with all images, because a shared layer is freed only with the last image that has it. Then it spares each
// image that need not be removed, the most important one first.
//
// Example: 5 GiB are missing, and the images A, B and C have 3, 4 and 2 GiB. C is spared, because A and B free enough.
func chooseRemovals(tasks []*task, lacking func(without []digest.Digest) (int64, error)) ([]digest.Digest, int64, error) {
	var chosen []digest.Digest
	for _, t := range slices.Backward(tasks) { // a shared image is as important as its most important task
		if manifest := t.currentImage().Manifest(); !slices.Contains(chosen, manifest) {
			chosen = slices.Insert(chosen, 0, manifest)
		}
	}
	missing, err := lacking(chosen)
	if err != nil {
		return nil, 0, err
	}
	for i := range slices.Backward(chosen) {
		fewer := slices.Concat(chosen[:i], chosen[i+1:])
		left, err := lacking(fewer)
		if err != nil {
			return nil, 0, err
		}
		if missing, err = lacking(chosen); err != nil { // again, because other programs may be filling the disk
			return nil, 0, err
		}
		if left <= max(missing, 0) {
			chosen, missing = fewer, left
		}
	}
	return chosen, missing, nil
}

// dropUnneeded removes the blobs that containerd has pulled, except `keep`. Then it waits until the tasks that are not
// wanted any more have ended. Each leaves its swarms first, and then unpins its image.
func (p *Peer) dropUnneeded(ctx context.Context, keep []store.Spec) error {
	p.images.RemoveIdle(keep)
	p.mu.Lock()
	ending := slices.Collect(maps.Keys(p.ending))
	p.mu.Unlock()
	for _, t := range ending {
		select {
		case <-t.ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// preloadedTasks returns the tasks whose models no Pod uses and whose priority is below the given one, the least
// important first. It returns nil unless Config.UsedOnlyByMounts is set, because other programs might be reading the
// models.
func (p *Peer) preloadedTasks(below int) []*task {
	if !p.cfg.UsedOnlyByMounts {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	needed := map[digest.Digest]bool{}
	for _, v := range p.volumes {
		needed[v.manifest] = true
		if t := p.taskOf(v); t != nil && t.currentImage() != nil { // the task may not have awaitedPriority yet
			needed[t.currentImage().Manifest()] = true
		}
	}
	var preloaded []*task
	for _, t := range p.tasks {
		img := t.currentImage()
		switch {
		case img == nil || t.noRoom.Load():
		case t.model.login != nil || t.model.Priority >= below || t.model.Priority == awaitedPriority || p.isConfigured(t.model):
			needed[img.Manifest()] = true
		default:
			preloaded = append(preloaded, t)
		}
	}
	preloaded = slices.DeleteFunc(preloaded, func(t *task) bool { return needed[t.currentImage().Manifest()] })
	slices.SortFunc(preloaded, func(a, b *task) int {
		return cmp.Or(cmp.Compare(a.model.Priority, b.model.Priority), cmp.Compare(a.availableAt(), b.availableAt()), cmp.Compare(a.model.Name, b.model.Name))
	})
	return preloaded
}

// isConfigured reports whether d is for one of Config.Models.
func (p *Peer) isConfigured(d demand) bool {
	return slices.ContainsFunc(p.cfg.Models, func(m wire.DesiredModel) bool { return d.key() == demand{DesiredModel: m}.key() })
}

// giveUp ends the current attempt of the task, and returns when the store may remove the model.
func (t *task) giveUp(ctx context.Context) error {
	t.mu.Lock()
	stop, ended := t.stopAttempt, t.attemptEnded
	t.mu.Unlock()
	if ended != nil {
		stop(advice.ErrGivenUp)
		select {
		case <-ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	t.noteRemoval()
	t.unpinForRoom()
	return nil
}

// unpinForRoom removes the pin of a model for which the disk has no room.
func (t *task) unpinForRoom() {
	t.noRoom.Store(true)
	t.gate.SetHadModel(false)
	t.mu.Lock()
	t.imageVolume.tree = "" // containerd loses the model too
	t.mu.Unlock()
	if err := t.unpin(); err != nil { // the pin is gone until the next restart
		t.log.Warn("cannot save that a model may be removed", "error", err)
	}
}

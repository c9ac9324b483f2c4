package peer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/layers"
	"github.com/shoal-project/shoal/peer/store"
)

// This file is the cheap check: it compares what stat says about the files of models with what was verified.

const (
	// checkEvery is the default of Config.CheckEvery. It leaves two thirds of a minute for a repair.
	checkEvery = 20 * time.Second
	// checkRest keeps the check below a twentieth of a CPU: the pause is at least this many times as long as the check. It
	// matters from about 300,000 files on.
	checkRest = 20
)

// checkModels checks all models on the disk once in each Config.CheckEvery, until ctx ends.
func (p *Peer) checkModels(ctx context.Context) error {
	for pause := p.cfg.CheckEvery; retry.Sleep(ctx, pause) == nil; {
		pause = max(p.cfg.CheckEvery, checkRest*p.checkAll(ctx))
	}
	return ctx.Err()
}

// checkAll checks all models once, and returns how long the comparisons took.
func (p *Peer) checkAll(ctx context.Context) (took time.Duration) {
	tasks := p.allTasks()
	images := map[digest.Digest][]*task{}
	for _, m := range p.cfg.Store.Models() {
		images[m.Digest] = nil
	}
	for _, t := range tasks {
		if img := t.currentImage(); img != nil {
			images[img.Manifest()] = append(images[img.Manifest()], t)
		}
	}
	for manifest, owners := range images {
		if len(owners) > 0 && !slices.ContainsFunc(owners, func(t *task) bool { return t.availableAt() != "" }) {
			continue // it is being fetched or repaired
		}
		began, withdrawals := time.Now(), p.countWithdrawals(manifest)
		err := p.cfg.Store.CheckModel(ctx, manifest)
		took += time.Since(began)
		found, damaged := errors.AsType[*store.DamageError](err)
		switch {
		case err == nil:
			err = p.restoreNames(manifest, withdrawals, owners, tasks)
		case !damaged && !errors.Is(err, store.ErrNotFound):
		case damaged && len(owners) == 0:
			err = p.repairWithoutTask(ctx, manifest, withdrawals, found)
		default:
			err = nil
			p.requestChecks(manifest)
		}
		if err != nil && ctx.Err() == nil {
			p.log.Warn("cannot check the files of a model", "digest", manifest, "error", err)
		}
	}
	return took
}

// requestChecks makes the tasks that have this image inspect its files.
func (p *Peer) requestChecks(manifest digest.Digest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, t := range p.tasksOf(manifest) {
		t.requestCheck()
	}
}

// restoreNames links the names of an image's models to its folder again, if something has removed or changed the links.
// owners are the tasks that have the image. A name that several tasks claim is left alone: they would take turns.
func (p *Peer) restoreNames(manifest digest.Digest, withdrawals int, owners, all []*task) error {
	p.pinning.Lock()
	defer p.pinning.Unlock()
	if p.withdrawals[manifest] != withdrawals {
		return nil
	}
	var errs []error
	for _, t := range owners {
		claims := func(other *task) bool { return other != t && other.model.Name == t.model.Name }
		if !t.unwanted.Load() && t.availableAt() == p.cfg.Store.ModelDir(manifest) && !slices.ContainsFunc(all, claims) {
			errs = append(errs, p.cfg.Store.SetName(t.model.Name, manifest))
		}
	}
	return errors.Join(errs...)
}

// repairWithoutTask handles a model that the node does not fetch: it is unused, or Pods have it from before its tag moved,
// or through an inline volume from before a restart. The model is repaired if the disk has everything for that. Otherwise
// it is withdrawn, and the next task that needs it fetches the wrong pieces.
func (p *Peer) repairWithoutTask(ctx context.Context, manifest digest.Digest, withdrawals int, found *store.DamageError) error {
	if p.causeOfDamage(manifest, "") != "" {
		return nil // it is withdrawn already, and stays only for its Pods
	}
	if p.relink(ctx, manifest) == nil {
		if !found.Suspected {
			p.noteDamage(manifest, found.Error())
		}
		p.noteRepair(manifest)
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return p.withdrawImage(manifest, withdrawals, found)
}

// relink makes an image available again from the layers on the disk, under the names that it has.
func (p *Peer) relink(ctx context.Context, manifest digest.Digest) error {
	var img *image.Image
	_ = p.saved.EachFileOf(manifest, func(_ string, saved *image.Image) error { // a file that cannot be read is ignored
		img = saved
		return nil
	})
	if img == nil {
		return store.ErrNotFound
	}
	names, err := p.cfg.Store.LinkedNames(manifest)
	if err != nil {
		return err
	}
	// Without a name, the model would count as an image that only Pods have named, and would outlive its deletion.
	first := ""
	if len(names) > 0 {
		first = names[0]
	}
	for _, spec := range img.Specs() {
		if err := p.transfers.VerifyChanged(ctx, spec.Key()); err != nil {
			return err
		}
	}
	if _, err := img.MakeAvailable(ctx, p.cfg.Store, first); err != nil {
		return err
	}
	for _, name := range names {
		err = errors.Join(err, p.cfg.Store.SetName(name, manifest))
	}
	return err
}

// checkForMount reports whether the task's files are available and unchanged. If they have changed, the task deals with
// them, and the caller waits until its state changes.
func (t *task) checkForMount(ctx context.Context) (bool, error) {
	dir := t.availableAt()
	if dir == "" {
		return false, nil
	}
	err := t.peer.cfg.Store.CheckModel(ctx, image.ManifestOf(dir))
	if _, damaged := errors.AsType[*store.DamageError](err); damaged || errors.Is(err, store.ErrNotFound) {
		t.requestCheck()
		return false, retry.Sleep(ctx, layers.RecheckPause)
	}
	return err == nil, err
}

// withdrawIfDamaged withdraws an image that was damaged before this attempt began, for example while the peer was down.
func (t *task) withdrawIfDamaged(ctx context.Context, img *image.Image) error {
	withdrawals := t.peer.countWithdrawals(img.Manifest())
	found, damaged := errors.AsType[*store.DamageError](t.peer.cfg.Store.CheckModel(ctx, img.Manifest()))
	if !damaged || found.Suspected { // keepAvailable hashes what is suspected
		return nil
	}
	return t.withdraw(img, withdrawals, found)
}

// noteEarlierDamage records the wrong pieces that the store has found when it opened a layer, if Pods may have read them.
func (t *task) noteEarlierDamage(img *image.Image, blob *store.Blob) {
	if blob.Complete() || blob.LastDamage() == nil || !slices.Contains(t.peer.cfg.Store.Pins()[store.Mounted], img.Manifest()) {
		return
	}
	t.peer.noteDamage(img.Manifest(), img.DamageOf(blob).Error())
	t.setRepairing(img, img.DamageOf(blob))
}

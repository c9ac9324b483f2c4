package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/layers"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/permission"
)

// This file keeps the files of a task's model available, and repairs them. Package repair looks for damage.

// hashingPatience is how long a model stays Ready while files that have changed are hashed. Most such files were only
// touched. New Pods wait from the beginning.
const hashingPatience = 15 * time.Second

// baseline counts what had happened to an image before its files were made available.
type baseline struct {
	withdrawals int
	layers      layers.Baseline
}

func (t *task) takeBaseline(img *image.Image) baseline {
	return baseline{t.checker.Withdrawals(img.Manifest()), t.layers.Baseline()}
}

// keepAvailable makes the model's files available, and repairs them when they are damaged. It returns when ctx ends, or
// with an error that a repair would not solve.
func (t *task) keepAvailable(ctx context.Context, img *image.Image, unchecked *permission.SignedFiles) error {
	for {
		if err := t.layers.AwaitComplete(ctx); err != nil {
			return err
		}
		before := t.takeBaseline(img) // first, so that damage found in the meantime is not missed
		err := t.checkFiles(ctx, img, unchecked)
		if err == nil {
			err = t.makeAvailable(ctx, img, before)
		}
		if err == nil {
			err = t.awaitDamage(ctx, img, before)
		}
		_, corrupt := errors.AsType[*store.CorruptError](err)
		if _, damaged := errors.AsType[*store.DamageError](err); !corrupt && !damaged {
			return err
		}
		if err := t.withdraw(img, before.withdrawals, err); err != nil {
			return err
		}
		if corrupt {
			return err // the layer contradicts its manifest: fetching it again would not help
		}
	}
}

// makeAvailable makes the model's files visible in its folder.
func (t *task) makeAvailable(ctx context.Context, img *image.Image, before baseline) error {
	tree, err := img.MakeAvailable(ctx, t.store, t.model.Name, t.peer.saved.MayUnpack)
	if err != nil {
		return err
	}
	t.mu.Lock()
	t.readyAfter, t.tree = time.Since(t.started), tree
	t.mu.Unlock()
	t.gate.SetHadModel(true)
	if t.checker.Withdrawals(img.Manifest()) == before.withdrawals {
		t.checker.NoteRepair(img.Manifest())
	}
	t.setState(StateReady, nil)
	t.peer.offersChanged()
	t.noteDraft()
	t.log.Info("the model is ready", "path", tree, "bytes", img.Size(), "seconds", t.readyAfter.Seconds())
	return nil
}

// awaitDamage returns a *store.DamageError when the model's files are wrong. It returns another error if a
// layer fails or ctx ends.
func (t *task) awaitDamage(ctx context.Context, img *image.Image, before baseline) error {
	for {
		changed := t.transfers.Changed()
		if err := before.layers.Damage(img); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-t.checkNow:
			if err := t.inspect(ctx, img, before); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// inspect returns a *store.DamageError if the model's files are wrong. It hashes files that may only have been touched.
func (t *task) inspect(ctx context.Context, img *image.Image, before baseline) error {
	p := t.peer
	err := p.cfg.Store.CheckModel(ctx, img.Manifest())
	found, _ := errors.AsType[*store.DamageError](err)
	switch {
	case errors.Is(err, store.ErrNotFound) || p.checker.Withdrawals(img.Manifest()) != before.withdrawals:
		return &store.DamageError{Problem: "the files that it shares with another model have changed"}
	case err == nil:
		p.notifyTaskChanged() // a volume may have seen a change that has ended
		return nil
	case found == nil || !found.Suspected:
		return err
	}
	stop := t.leaveReadyAfter(hashingPatience, fmt.Errorf("files on the node's disk are being verified: %w", found))
	err = t.verifySuspected(ctx, img, before, found)
	stop()
	if err == nil {
		_, err = img.MakeAvailable(ctx, p.cfg.Store, t.model.Name, p.saved.MayUnpack) // the store notes the new modification times
	}
	if err != nil {
		return err
	}
	t.log.Info("files of the model were touched, and are still right", "cause", found)
	t.setState(StateReady, nil)
	return nil
}

// leaveReadyAfter reports the model as not ready after d, unless stop is called first.
func (t *task) leaveReadyAfter(d time.Duration, why error) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(d, func() {
		defer close(done)
		t.setState(StateFetching, why)
	})
	return func() {
		if !timer.Stop() {
			<-done
		}
	}
}

// verifySuspected hashes the files that have changed, and returns a *store.DamageError if they are wrong.
func (t *task) verifySuspected(ctx context.Context, img *image.Image, before baseline, found *store.DamageError) error {
	if err := cmp.Or(t.layers.VerifyChanged(ctx), before.layers.Damage(img)); err != nil {
		return err
	}
	right, err := t.store.VerifyUnpacked(ctx, img.Manifest())
	if err != nil || right {
		return err
	}
	return found
}

// withdraw removes the model's folder, and reports the model as not ready. `why` is the reason. Pods that
// have the model mounted keep their folder, which is repaired in place. Even if this task never made the
// model available, the folder may exist from before the node's last restart.
//
// Several models can have the same image, and each of their tasks notices the damage. Only the first one
// withdraws the folder, which also removes the names of the other models. `withdrawals` is what
// Checker.Withdrawals returned before the files were made available. If the count has changed, the folder
// stays: another task has withdrawn it, and may have repaired it already.
func (t *task) withdraw(img *image.Image, withdrawals int, why error) error {
	t.mu.Lock()
	t.tree = ""
	t.mu.Unlock()
	if err := t.checker.Withdraw(img.Manifest(), withdrawals, why); err != nil {
		return errors.Join(err, why)
	}
	select {
	case <-t.checkNow: // Withdraw alarms all owners, but this one verifies its files anyway
	default:
	}
	if _, damaged := errors.AsType[*store.DamageError](why); damaged {
		t.setRepairing(img, why)
	}
	return nil
}

// setRepairing reports the model as not ready. Another task with the same image may know the cause better than `why`.
func (t *task) setRepairing(img *image.Image, why error) {
	t.setState(StateFetching, fmt.Errorf("%w: %s", nodereport.ErrDamaged, t.checker.CauseOfDamage(img.Manifest(), why.Error())))
}

// withdrawIfDamaged withdraws an image that was damaged before this attempt began, for example while the peer was down.
func (t *task) withdrawIfDamaged(ctx context.Context, img *image.Image) error {
	withdrawals := t.checker.Withdrawals(img.Manifest())
	found, damaged := errors.AsType[*store.DamageError](t.store.CheckModel(ctx, img.Manifest()))
	if !damaged || found.Suspected { // keepAvailable hashes what is suspected
		return nil
	}
	return t.withdraw(img, withdrawals, found)
}

// noteEarlierDamage records the wrong pieces that the store has found when it opened a layer, if Pods may
// have read them.
func (t *task) noteEarlierDamage(img *image.Image, blob *store.Blob) {
	if blob.Complete() || blob.LastDamage() == nil || !slices.Contains(t.store.Pins()[store.Mounted], img.Manifest()) {
		return
	}
	t.checker.NoteDamage(img.Manifest(), img.DamageOf(blob).Error())
	t.setRepairing(img, img.DamageOf(blob))
}

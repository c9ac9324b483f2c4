package repair

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/layers"
)

// This file is the cheap check: it compares what stat says about the files of models with what was verified.

const (
	// DefaultInterval is the default of peer.Config.CheckEvery. It leaves two thirds of a minute for a repair.
	DefaultInterval = 20 * time.Second
	// checkRest keeps the check below a twentieth of a CPU: the pause is at least this many times as long as the check. It
	// matters from about 300,000 files on.
	checkRest = 20
)

// Run checks all models on the disk once in each interval, until ctx ends.
func (c *Checker) Run(ctx context.Context, interval time.Duration) error {
	for pause := interval; retry.Sleep(ctx, pause) == nil; {
		pause = max(interval, checkRest*c.CheckAll(ctx))
	}
	return ctx.Err()
}

// CheckAll checks all models once, and returns how long the comparisons took.
func (c *Checker) CheckAll(ctx context.Context) (took time.Duration) {
	images := map[digest.Digest]bool{}
	for _, m := range c.cfg.Store.Models() {
		images[m.Digest] = true
	}
	for _, o := range c.cfg.Users().Owners {
		if o.Manifest != "" {
			images[o.Manifest] = true
		}
	}
	for manifest := range images {
		owners := c.cfg.Users().ownersOf(manifest) // again, because a repair can take minutes
		if len(owners) > 0 && !slices.ContainsFunc(owners, func(o Owner) bool { return o.Dir != "" }) {
			continue // it is being fetched or repaired
		}
		began, withdrawals := time.Now(), c.Withdrawals(manifest)
		err := c.cfg.Store.CheckModel(ctx, manifest)
		took += time.Since(began)
		found, damaged := errors.AsType[*store.DamageError](err)
		switch {
		case err == nil:
			err = c.restoreNames(manifest, withdrawals)
		case !damaged && !errors.Is(err, store.ErrNotFound):
		case damaged && len(owners) == 0:
			err = c.repairUnowned(ctx, manifest, withdrawals, found)
		default:
			err = nil
			c.requestChecks(manifest)
		}
		if err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("cannot check the files of a model", "digest", manifest, "error", err)
		}
	}
	return took
}

// restoreNames links the names of an image's models to its folder again, if something has removed or changed the links.
// A name that several owners claim is left alone: they would take turns.
func (c *Checker) restoreNames(manifest digest.Digest, withdrawals int) error {
	c.cfg.Pinning.Lock()
	defer c.cfg.Pinning.Unlock()
	if c.withdrawals[manifest] != withdrawals {
		return nil
	}
	var errs []error
	users, claims := c.cfg.Users(), map[string]int{}
	for _, o := range users.Owners {
		claims[o.Name]++
	}
	for _, o := range users.ownersOf(manifest) {
		if o.Dir == c.cfg.Store.ModelDir(manifest) && claims[o.Name] == 1 {
			errs = append(errs, c.cfg.Store.SetName(o.Name, manifest))
		}
	}
	return errors.Join(errs...)
}

// repairUnowned handles a model that the node does not fetch: it is unused, or Pods have it from before its
// tag moved, or through an inline volume from before a restart. The model is repaired if the disk has
// everything for that. Otherwise it is withdrawn, and its next owner fetches the wrong pieces.
func (c *Checker) repairUnowned(ctx context.Context, manifest digest.Digest, withdrawals int, found *store.DamageError) error {
	if c.CauseOfDamage(manifest, "") != "" {
		return nil // it is withdrawn already, and stays only for its Pods
	}
	if c.relink(ctx, manifest) == nil {
		if !found.Suspected {
			c.NoteDamage(manifest, found.Error())
		}
		c.NoteRepair(manifest)
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return c.Withdraw(manifest, withdrawals, found)
}

// relink makes an image available again from the layers on the disk, under the names that it has.
func (c *Checker) relink(ctx context.Context, manifest digest.Digest) error {
	var img *image.Image
	_ = c.cfg.Saved.EachFileOf(manifest, func(_ string, saved *image.Image) error { // a file that cannot be read is ignored
		img = saved
		return nil
	})
	if img == nil {
		return store.ErrNotFound
	}
	names, err := c.cfg.Store.LinkedNames(manifest)
	if err != nil {
		return err
	}
	// Without a name, the model would count as an image that only Pods have named, and would outlive its deletion.
	first := ""
	if len(names) > 0 {
		first = names[0]
	}
	for _, spec := range img.Specs() {
		if err := c.cfg.Transfers.VerifyChanged(ctx, spec.Key()); err != nil {
			return err
		}
	}
	if _, err := img.MakeAvailable(ctx, c.cfg.Store, first, c.cfg.Saved.MayUnpack); err != nil {
		return err
	}
	for _, name := range names {
		err = errors.Join(err, c.cfg.Store.SetName(name, manifest))
	}
	return err
}

// CheckForMount reports whether the files in an Owner's Dir are available and unchanged. If they have changed, the
// owner deals with them, and the caller waits until its state changes.
func (c *Checker) CheckForMount(ctx context.Context, dir string, owner Alarm) (bool, error) {
	if dir == "" {
		return false, nil
	}
	err := c.cfg.Store.CheckModel(ctx, image.ManifestOf(dir))
	if _, damaged := errors.AsType[*store.DamageError](err); damaged || errors.Is(err, store.ErrNotFound) {
		owner.raise()
		return false, retry.Sleep(ctx, layers.RecheckPause)
	}
	return err == nil, err
}

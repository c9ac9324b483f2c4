package repair

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/internal/state"
)

// This file is the full check (peer.Config.VerifyEvery), which finds bytes that have changed without a new
// modification time. The check after a crash or a power failure is in internal/store/recover.go.

// ScrubState is the progress of the full check, as it is saved for a restart.
type ScrubState struct {
	// Ended is when the last full check ended.
	Ended time.Time `json:"ended"`
	// After is the last step that the current check has finished. It is "" between checks.
	After string `json:"after,omitempty"`
}

// pause returns the time until the check begins or continues. A clock that was set back delays it by at most
// one interval.
func (s ScrubState) pause(now time.Time, interval time.Duration) time.Duration {
	if s.After != "" {
		return 0
	}
	return min(interval, max(0, s.Ended.Add(interval).Sub(now)))
}

// Scrub hashes everything on the disk once in each interval, until ctx ends. Wrong pieces are fetched again.
func (c *Checker) Scrub(ctx context.Context, interval time.Duration) error {
	progress := c.LoadScrub(time.Now(), interval)
	for retry.Sleep(ctx, progress.pause(time.Now(), interval)) == nil {
		steps := c.ScrubSteps()
		for _, name := range slices.Sorted(maps.Keys(steps)) {
			if name <= progress.After {
				continue
			}
			if err := steps[name](ctx); err != nil {
				return err
			}
			progress.After = name
			c.saveScrub(progress)
		}
		progress = ScrubState{Ended: time.Now()}
		c.saveScrub(progress)
	}
	return ctx.Err()
}

// LoadScrub returns the saved state. If there is none, the first check is due after a random time between a half and a
// whole interval, so that nodes that were installed together do not check together.
func (c *Checker) LoadScrub(now time.Time, interval time.Duration) (progress ScrubState) {
	err := c.cfg.Saved.Load(state.ScrubFile, &progress)
	if err == nil && !progress.Ended.After(now) {
		return progress
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.cfg.Log.Warn("cannot read when all files were last verified", "error", err)
	}
	progress = ScrubState{Ended: now.Add(-rand.N(interval) / 2)}
	c.saveScrub(progress)
	return progress
}

func (c *Checker) saveScrub(progress ScrubState) {
	if err := c.cfg.Saved.Save(state.ScrubFile, progress); err != nil {
		c.cfg.Log.Warn("cannot save for a restart which files are verified", "error", err)
	}
}

// ScrubSteps returns the steps of a full check, by names that stay the same across restarts. A step returns
// an error only if ctx has ended.
func (c *Checker) ScrubSteps() map[string]func(context.Context) error {
	steps := map[string]func(context.Context) error{}
	for _, blob := range c.cfg.Store.Blobs() {
		key := blob.Key
		steps["layer "+key.String()+" "+key.Layout+key.Scope] = func(ctx context.Context) error {
			return c.cfg.Transfers.VerifyLayer(ctx, key)
		}
	}
	for _, m := range c.cfg.Store.Models() {
		steps["model "+m.Digest.String()] = func(ctx context.Context) error { return c.verifyUnpacked(ctx, m.Digest) }
	}
	return steps
}

// verifyUnpacked hashes the files that were unpacked from the layers of an ordinary image. The store keeps them in
// addition to the layers.
func (c *Checker) verifyUnpacked(ctx context.Context, manifest digest.Digest) error {
	right, err := c.cfg.Store.ScrubUnpacked(ctx, manifest)
	switch {
	case ctx.Err() != nil:
	case err != nil:
		c.cfg.Log.Warn("cannot verify the files of a model", "digest", manifest, "error", err)
	case !right:
		c.requestChecks(manifest)
	}
	return ctx.Err()
}

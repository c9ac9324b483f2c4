package mirror

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/internal/cachedisk"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// limitsEvery is how often the mirror checks Config.Quota and Config.KeepFree.
	limitsEvery = 5 * time.Second
	// maxManifests is how many bytes the Store may use. With a small quota it is less. Half of it is for notes
	// about who may read what: 262,144 notes, enough for 10 clusters with 100 models of 200 layers. If a note is missing,
	// the registry is asked again.
	maxManifests = 2 << 30
)

// manifestQuota returns how many bytes of the quota are for manifests.
func manifestQuota(quota int64) int64 {
	if quota <= 0 {
		return maxManifests
	}
	return min(maxManifests, quota/10)
}

// enforceLimitsLoop evicts blobs when the disk gets too full, and reports a disk that is full or fails, until ctx
// ends. Other programs may fill the disk, too.
func (m *Mirror) enforceLimitsLoop(ctx context.Context) {
	m.watchDisk(ctx, time.Now())
	for now := range concurrent.Ticks(ctx, limitsEvery, nil) {
		m.watchDisk(ctx, now)
	}
}

// watchDisk enforces the limits, and updates the problem in the report to the tracker.
func (m *Mirror) watchDisk(ctx context.Context, now time.Time) {
	m.blobs.FindLostWrites()
	m.health.Check(now, func() error { return m.tryDisk(ctx) })
	if err := m.unlessDiskFails(m.blobs.EnforceLimits(ctx)); err != nil && ctx.Err() == nil && m.firstInMinute(err) {
		m.log.WarnContext(ctx, "cannot evict blobs", slog.Any("error", err))
	}
	var problems []wire.Problem
	err := m.blobs.CheckRoom(now)
	if cachedisk.IsFailure(err) {
		m.metrics.diskFailing.Set(1)
	} else {
		m.metrics.diskFailing.Set(0)
	}
	if errors.Is(err, store.ErrNoSpace) || cachedisk.IsFailure(err) {
		problems = []wire.Problem{{Reason: wire.ProblemMirrorFull, Message: err.Error()}}
		if m.blobs.RefusesBlobs(now) {
			problems = append(problems, wire.Problem{Reason: wire.ProblemMirrorRefuses, Message: err.Error()})
		}
	} else {
		m.desiredWriter.Retry()
		m.manifestWriter.Retry()
	}
	switch changed := m.reports.setProblems(problems); {
	case changed && problems != nil:
		m.log.WarnContext(ctx, "blobs pass through memory, and are not stored", slog.Any("error", err))
	case changed:
		m.log.InfoContext(ctx, "the disk stores blobs again")
	}
}

// tryDisk returns an error unless the mirror has its folders, and a file can be written and synced. A full disk works.
func (m *Mirror) tryDisk(ctx context.Context) error {
	if err := m.makeFolders(ctx); err != nil {
		return err
	}
	name := filepath.Join(m.store.Config.Dir, disk.TempPrefix+"test") // after a crash, the store removes it
	err := errors.Join(disk.WriteFile(name, []byte("test\n"), 0o600), disk.Remove(name))
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return nil
	}
	return err
}

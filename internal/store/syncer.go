package store

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/disk"
)

// This file decides when blobs, models and small files go to the disk. One goroutine writes them, one after
// another, so that the disk's queue stays short for Pods and for the journal. docs/durability.md has the rules.

const (
	// syncEvery is the longest time that a change waits while the syncer is idle.
	syncEvery = 5 * time.Second
	// yieldFor is how long the writing of a change yields to Pods. After this time, Linux writes the pages by
	// itself (the default of vm.dirty_expire_centisecs).
	yieldFor = 30 * time.Second
	// postponedPause is how often postponed work looks whether it may go on.
	postponedPause = 250 * time.Millisecond
)

// syncJob is something that has changes in memory. Equal jobs are done once.
type syncJob interface {
	// syncBehind makes the changes durable. It calls pace before it writes a number of bytes.
	syncBehind(ctx context.Context, pace func(bytes int64)) error
}

// queuedJob says when a job is due: after syncEvery, or earlier if it is `soon` and no download is urgent.
type queuedJob struct {
	since time.Time
	soon  bool
}

// syncer does the jobs of a store.
type syncer struct {
	cfg     Config
	wakeup  chan struct{}
	stop    func()
	working semaphore // held from taking a job until its end
	step    writeStep

	mu   sync.Mutex // no other lock is taken under it
	jobs map[syncJob]queuedJob
}

func newSyncer(cfg Config) *syncer {
	return &syncer{cfg: cfg, wakeup: make(chan struct{}, 1), working: newMutex(), jobs: map[syncJob]queuedJob{}}
}

func (s *syncer) add(job syncJob, soon bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	queued, known := s.jobs[job]
	if known && (queued.soon || !soon) {
		return
	}
	if !known {
		queued.since = time.Now()
	}
	queued.soon = soon
	s.jobs[job] = queued
	concurrent.Wake(s.wakeup)
}

// takeDue removes the oldest job that is due. It returns nil if there is none.
func (s *syncer) takeDue() (job syncJob, since time.Time, idle bool) {
	urgent, now := s.cfg.isUrgent(), time.Now()
	s.mu.Lock()
	jobs := maps.Clone(s.jobs) // the functions that postpone work are called without locks
	s.mu.Unlock()
	for other, queued := range jobs {
		blob, isBlob := other.(*Blob)
		waits := !queued.soon || urgent || isBlob && blob.isDigestPostponed()
		if (!waits || now.Sub(queued.since) >= syncEvery) && (job == nil || queued.since.Before(since)) {
			job, since = other, queued.since
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.jobs, job)
	return job, since, len(s.jobs) == 0
}

func (s *syncer) run(ctx context.Context) {
	for ctx.Err() == nil && s.working.acquire(ctx) == nil {
		job, since, idle := s.takeDue()
		if job != nil {
			s.doYielding(ctx, job, since.Add(yieldFor))
		}
		s.working.release()
		if job == nil {
			awaitWakeup(ctx, s.wakeup, !idle)
		}
	}
}

func (s *syncer) doYielding(ctx context.Context, job syncJob, until time.Time) {
	yielding, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	err := job.syncBehind(ctx, func(bytes int64) {
		if s.cfg.Pacer != nil {
			_ = s.cfg.Pacer.WaitBackground(yielding, int(bytes)) // an error means that the time is over
		}
	})
	if ctx.Err() != nil {
		s.add(job, true) // for Store.Close
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		s.cfg.Logger.WarnContext(ctx, "cannot write to the disk", "error", err)
	}
}

// Sync returns when all changes so far would survive a power failure. Without it, the store writes them in
// the background.
func (s *Store) Sync(ctx context.Context) error {
	y := s.syncer
	if err := y.working.acquire(ctx); err != nil {
		return err
	}
	defer y.working.release()
	y.mu.Lock()
	jobs := slices.Collect(maps.Keys(y.jobs))
	clear(y.jobs)
	y.mu.Unlock()
	var errs []error
	for _, job := range jobs {
		errs = append(errs, job.syncBehind(context.WithoutCancel(ctx), func(int64) {}))
	}
	return errors.Join(errs...)
}

// syncToEnd is Sync for work that cannot be cancelled.
//
//nolint:contextcheck,nolintlint // a store is closed after its user's context has ended
func (s *Store) syncToEnd() error { return s.Sync(context.Background()) }

// UnsyncedBytes returns the size of the verified data that a power failure could still take.
func (s *Store) UnsyncedBytes() (bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, e := range s.blobs {
		if e.blob != nil {
			bytes += e.blob.unsynced()
		} else if b := s.closing[key]; b != nil {
			bytes += b.unsynced()
		}
	}
	for _, r := range s.models {
		if r.unsynced {
			bytes += r.UnpackedBytes
		}
	}
	return bytes
}

// pathJob syncs a small file or a folder, and its name.
type pathJob string

func (p pathJob) syncBehind(context.Context, func(int64)) error {
	return syncPaths(string(p), filepath.Dir(string(p)))
}

// syncPaths syncs the files and folders that exist.
func syncPaths(paths ...string) (err error) {
	for _, path := range paths {
		err = errors.Join(err, ignoreMissing(disk.SyncFile(path)))
	}
	return err
}

// WriteFile atomically replaces a small file on the store's disk, and syncs it in the background. After a
// power failure in between, the file may be old, missing or damaged.
func (s *Store) WriteFile(name string, content []byte, mode fs.FileMode) error {
	defer s.syncer.add(pathJob(name), false)
	return disk.WriteFileInMemory(name, content, mode)
}

// awaitWakeup uses a timer only if work is postponed. An idle node has hundreds of open blobs.
func awaitWakeup(ctx context.Context, wakeup <-chan struct{}, postponed bool) {
	var again <-chan time.Time
	if postponed {
		again = time.After(postponedPause)
	}
	select {
	case <-ctx.Done():
	case <-wakeup:
	case <-again:
	}
}

package store

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/disk"
)

// Sync writes the marked pieces to the disk, and then the state file, which says that they are
// there.
func (b *Blob) Sync() error {
	b.syncLock.Lock()
	defer b.syncLock.Unlock()

	b.mu.Lock()
	if b.syncError != nil || !b.changed {
		defer b.mu.Unlock()
		return b.syncError
	}
	b.changed, b.unsyncedBytes = false, 0
	// The marks are copied before the files are synced. Pieces that are marked in between are left
	// to the next Sync.
	s := blobState{
		Version: formatVersion, Pieces: slices.Clone(b.marked), Frontier: b.hashed, Sum: b.hashState,
		Verified: b.verified, Contradicted: b.digestWrong, Skeleton: b.skeletonRight,
	}
	b.mu.Unlock()

	if err := b.syncFiles(); err != nil {
		// After a failed fsync, Linux counts the pages as written. Another fsync would succeed
		// although they are not on the disk (fsync(2), "EIO").
		err = fmt.Errorf("blob %s: sync: %w; close it and check the disk", b.key.Digest, err)
		b.mu.Lock()
		b.syncError = err
		b.mu.Unlock()
		return err
	}
	s.Stamps = make([]int64, len(b.watches))
	for i := range b.watches {
		s.Stamps[i] = b.watches[i].stamp()
	}
	raw, err := s.encode()
	if err == nil {
		err = disk.WriteFile(filepath.Join(b.dir, "state"), raw, 0o644)
	}
	if err != nil {
		b.mu.Lock()
		b.changed = true
		b.mu.Unlock()
		b.wakeWorker() // it tries again
		return fmt.Errorf("blob %s: write its state: %w", b.key.Digest, err)
	}
	return nil
}

// syncFiles syncs the files that were written. It syncs several at once, because each fsync waits
// for the journal of the file system. b.syncLock is held.
func (b *Blob) syncFiles() error {
	var group errgroup.Group
	group.SetLimit(8)
	for i := range b.dirty {
		if !b.dirty[i].Swap(false) {
			continue
		}
		group.Go(func() error {
			f, err := b.openFile(i, false)
			if err != nil {
				return ignoreMissing(err) // its watch notices that the file is gone
			}
			defer b.store.openFiles.release(f)
			// Use fsync, because fdatasync may not write the modification time. Without it, the file would be hashed
			// again after a power failure.
			return f.Sync()
		})
	}
	return group.Wait()
}

// isUnchanged reports whether the files in dir have their expected sizes, and these modification times.
func (l *layout) isUnchanged(dir string, stamps []int64) bool {
	for i, file := range l.files {
		now, err := statPath(filepath.Join(dir, file.name))
		if err != nil || now.size != file.size || now.modified != stamps[i] {
			return false
		}
	}
	return true
}

// startWorker starts a goroutine that hashes the blob and syncs it, until b.stop is called.
func (b *Blob) startWorker(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	b.stop = func() {
		cancel()
		<-done
	}
	go func() {
		defer close(done)
		b.runWorker(ctx)
	}()
}

// runWorker stops its ticker while there is nothing to sync. An idle node has hundreds of open blobs.
func (b *Blob) runWorker(ctx context.Context) {
	tick := time.NewTicker(syncEvery)
	defer tick.Stop()
	for resting := false; ; {
		due := false
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			due = true
		case <-b.wakeup:
			if resting {
				tick.Reset(syncEvery)
			}
		}
		if err := b.hashAndSync(ctx, due, tick.C); err != nil && ctx.Err() == nil {
			b.store.log.WarnContext(ctx, "blob is not synced", slog.String("digest", b.key.Digest.String()), slog.Any("error", err))
		}
		b.mu.RLock()
		resting = b.verified && b.missing == 0 && !b.changed
		b.mu.RUnlock()
		if resting {
			tick.Stop()
		}
	}
}

// hashAndSync hashes pieces for the sha256 of the whole blob, up to the first piece that is not
// marked. It syncs the blob whenever that is due.
func (b *Blob) hashAndSync(ctx context.Context, due bool, tick <-chan time.Time) error {
	for {
		b.mu.RLock()
		full := b.unsyncedBytes >= b.store.cfg.SyncBytes
		b.mu.RUnlock()
		if due || full {
			if err := b.Sync(); err != nil {
				return err
			}
		}
		select {
		case <-tick:
			due = true
		default:
			due = false
		}
		if b.isDigestPostponed() {
			return nil
		}
		if more, err := b.hashNextPiece(ctx); err != nil || !more {
			return err
		}
	}
}

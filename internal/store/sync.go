package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// This file makes one blob durable.

// syncLater tells the syncer about a change.
func (b *Blob) syncLater() { b.requestSync(false) }

// syncSoon is syncLater for the last change of a series.
func (b *Blob) syncSoon() { b.requestSync(true) }

func (b *Blob) requestSync(soon bool) {
	if !b.isSynced() {
		b.store.syncer.add(b, soon || b.unsynced() >= b.store.cfg.SyncBytes)
	}
}

func (b *Blob) unsynced() int64 {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.unsyncedBytes
}

// isSynced reports whether the state file describes the blob.
func (b *Blob) isSynced() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return !b.changed && !b.syncing
}

// syncBehind implements syncJob. It writes pieces in steps, so that little is left for the fsync.
func (b *Blob) syncBehind(ctx context.Context, pace func(int64)) error {
	var started []int
	step := &b.store.syncer.step
	for more, began := true, time.Now(); more; {
		size, stepBegan := step.size(), time.Now()
		next, bytes := b.takeUnwritten(size)
		pace(bytes)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		more = b.writePieces(next, started) && bytes >= size
		if len(started) > 0 { // otherwise nothing was awaited
			step.note(bytes, time.Since(stepBegan))
		}
		if started = next; time.Since(began) > yieldFor && !b.Complete() {
			break // the link is faster than the disk: save the progress
		}
	}
	var err error
	if b.Err() == nil { // it was reported already
		err = b.Sync()
	}
	b.store.finishClosing(b, b.Err() != nil || err != nil && !exists(b.dir))
	return err
}

// takeUnwritten returns the pieces for the next step, and their size. It takes at least one.
func (b *Blob) takeUnwritten(step int64) (pieces []int, bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	first := slices.IndexFunc(b.unwritten, func(eight byte) bool { return eight != 0 })
	for i := 8 * first; first >= 0 && i < b.pieces && bytes < step; i++ {
		if b.unwritten.Has(i) {
			b.unwritten.Clear(i)
			_, n := b.pieceSpan(i)
			pieces, bytes = append(pieces, i), bytes+n
		}
	}
	return pieces, bytes
}

// writePieces starts to write some pieces, and waits for others. It reports whether further steps make sense.
func (b *Blob) writePieces(start, await []int) bool {
	b.syncLock.Lock()
	defer b.syncLock.Unlock()
	if b.retired.Load() || b.isSynced() {
		return false
	}
	return b.eachRange(start, disk.StartWriting) == nil && b.eachRange(await, disk.AwaitWriting) == nil
}

// eachRange calls write for the parts of files that have these pieces. b.syncLock is held.
func (b *Blob) eachRange(pieces []int, write func(f *os.File, at, n int64) error) error {
	var runs []ranges.Run
	for _, i := range pieces {
		runs = ranges.Append(runs, i, len(pieces))
	}
	for _, run := range runs {
		off := int64(run.First) * b.pieceLength
		err := b.layout.forEachExtent(off, int64(run.Count)*b.pieceLength, func(file int, at, n int64) (bool, error) {
			return true, b.flush(file, func(f *os.File) error { return write(f, at, n) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// flush calls write, which brings bytes of a file to the disk, and notes if that fails. It prefers the
// descriptor that has written the bytes: a new one misses an error that another process has seen.
func (b *Blob) flush(file int, write func(*os.File) error) error {
	f, err := b.openFile(file, false)
	if err != nil {
		return ignoreMissing(err) // its watch notices that the file is gone
	}
	defer b.store.openFiles.release(f)
	if err = write(f.File); err != nil {
		b.giveUp(f.path, err)
	}
	return err
}

// Sync writes the marked pieces to the disk, and then the state file, which says that they are there. The
// store does the same in the background.
func (b *Blob) Sync() error {
	b.syncLock.Lock()
	defer b.syncLock.Unlock()

	b.mu.Lock()
	if b.syncError != nil || !b.changed || b.retired.Load() {
		defer b.mu.Unlock()
		return b.syncError
	}
	b.changed, b.syncing = false, true
	clear(b.unwritten)
	// The marks are copied before the files are synced. Pieces that are marked in between are left
	// to the next Sync.
	bytes, s := b.unsyncedBytes, blobState{
		Version: formatVersion, Pieces: slices.Clone(b.marked), Frontier: b.hashed, Sum: b.hashState,
		Verified: b.verified, Contradicted: b.digestWrong, Skeleton: b.skeletonRight,
	}
	b.mu.Unlock()
	for i := range b.watches {
		s.Stamps = append(s.Stamps, b.watches[i].stamp())
	}

	err := b.syncFiles()
	if cause := b.entry.lost.cause(); cause != nil {
		return b.fail(cause)
	}
	if err == nil {
		err = b.writeState(s)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.syncing = false
	if err == nil || b.retired.Load() { // its folder may be gone
		b.unsyncedBytes -= bytes
		return nil
	}
	b.changed = true
	b.store.syncer.add(b, false)
	return fmt.Errorf("blob %s: write its state: %w", b.key.Digest, err)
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
			// Use fsync, because fdatasync may not write the modification time. Without it, the file would be hashed
			// again after a power failure.
			err := b.flush(i, b.store.fsync)
			if err != nil {
				b.dirty[i].Store(true)
			}
			return err
		})
	}
	return group.Wait()
}

// writeState syncs the blob's description and the names of its files, and then writes the state file.
func (b *Blob) writeState(s blobState) error {
	in := func(name string) string { return filepath.Join(b.dir, name) }
	raw, err := s.encode()
	if !b.namesSynced.Swap(true) {
		err = errors.Join(err, syncPaths(in(specFile), in(hashesFile), in("files"), b.dir, b.store.blobsDir))
	}
	if err != nil {
		b.namesSynced.Store(false)
		return err
	}
	return disk.WriteFile(in(stateFile), raw, 0o644)
}

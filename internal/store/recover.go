package store

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/shoal-project/shoal/internal/disk"
)

// This file verifies blobs after a crash or a power failure. Whenever a blob is opened, this code decides which of the
// blob's pieces are right. The state file says which pieces were synced, and the modification times of the files at
// that moment.
//
//	file has the saved modification time   its marked pieces are trusted
//	file has another one                   its pieces are hashed from the disk
//	file is missing or has another size    its pieces are hashed if the disk has data for them
//
// Pieces that are wrong stay unmarked, and are fetched again. loadBlob calls prepareFiles and then
// recoverPieces.

// fileCondition says what happened to a file since it was synced. Higher values are better.
type fileCondition int

const (
	fileLost      fileCondition = iota // it is missing or has another size
	fileModified                       // it has another modification time
	fileUnchanged                      // it has the same modification time
)

// prepareFiles restores all files of the blob, and returns the condition in which it found each file.
func (b *Blob) prepareFiles(saved blobState) ([]fileCondition, error) {
	if err := b.restoreFolder(); err != nil {
		return nil, err
	}
	files := make([]fileCondition, len(b.layout.files))
	for i := range files {
		now, lost, err := b.restoreFile(i)
		switch {
		case err != nil:
			return nil, err
		case lost:
			files[i] = fileLost
		case now.modified == saved.Stamps[i]:
			files[i] = fileUnchanged
		default:
			files[i] = fileModified
		}
		b.watches[i].reset(now, trusted)
	}
	return files, nil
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

func makeFile(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(size), f.Close())
}

// copyResized replaces the file at path by a copy with another size.
func copyResized(path string, size int64) error {
	from, err := os.Open(path)
	if err != nil {
		return err
	}
	defer from.Close()
	tmp := path + ".copy"
	if err := disk.Remove(tmp); err != nil {
		return err
	}
	err = copyFile(tmp, from)
	if err == nil {
		err = os.Truncate(tmp, size)
	}
	if err == nil {
		err = os.Rename(tmp, path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(tmp))
	}
	return nil
}

func resize(path string, size int64) error {
	f, err := openWritable(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(size), f.Close())
}

// recoverPieces marks the pieces that can be trusted, and hashes the others. `files` are the
// conditions that prepareFiles has returned.
//
// The pieces of a raw blob have no hashes. So its marked pieces are also trusted in a modified file,
// and VerifyDigest checks them when the blob is complete.
func (b *Blob) recoverPieces(ctx context.Context, saved blobState, files []fileCondition) error {
	isRaw := b.hashes == nil
	worst := fileUnchanged
	for i, condition := range files {
		worst = min(worst, condition)
		if condition != fileUnchanged {
			b.dirty[i].Store(true)
		}
	}
	need := fileUnchanged
	if isRaw {
		need = fileModified
	}
	for i := range b.pieces {
		off, n := b.pieceSpan(i)
		if saved.Pieces.Has(i) && b.layout.isTrusted(off, n, files, need) {
			b.setPiece(i, true)
		}
	}
	b.verified, b.digestWrong, b.skeletonRight = saved.Verified, saved.Contradicted, saved.Skeleton
	b.hashed, b.hashState = saved.Frontier, saved.Sum
	// The saved sha256 of a layer stays valid, because its pieces are verified by their own hashes. The
	// pieces of a raw blob have none. So its sha256 is dropped if the file was lost, or if the blob is
	// complete and its file was modified. If the blob is incomplete, a newer modification time is normal:
	// pieces were written after the last sync.
	if isRaw && (worst == fileLost || worst == fileModified && b.missing == 0) {
		b.verified, b.hashed, b.hashState = false, 0, nil
	}
	var err error
	b.hash, err = restoreHash(b.hashState)
	if err != nil {
		return err
	}
	b.unsyncedBytes, b.changed = 0, worst != fileUnchanged
	clear(b.unwritten)
	if isRaw && worst == fileModified && !hasHole(b.filePath(0), b.size) { // perhaps complete, but not synced
		if err := b.markWholeFile(ctx); !isDamaged(err) {
			return err
		}
	}
	if isRaw {
		return nil
	}
	return b.checkPieces(ctx, b.mayHavePiece, func(i int, right bool) {
		if !right {
			return
		}
		// The bytes may be only in memory. The next Sync writes them to the disk.
		off, n := b.pieceSpan(i)
		_ = b.layout.forEachExtent(off, n, func(file int, _, _ int64) (bool, error) {
			b.dirty[file].Store(true)
			return true, nil
		})
	})
}

// isTrusted reports whether a marked piece of n bytes at off can be trusted: all files that have
// bytes of it must be at least in the condition `need`.
//
// Example: files 0 and 1 have 100 bytes each, and file 1 was modified. A piece at 0 with 50 bytes is
// trusted. A piece at 80 with 50 bytes is not, because 30 bytes of it are in file 1.
func (l *layout) isTrusted(off, n int64, files []fileCondition, need fileCondition) bool {
	trusted := true
	_ = l.forEachExtent(off, n, func(file int, _, _ int64) (bool, error) {
		trusted = trusted && files[file] >= need
		return trusted, nil
	})
	return trusted
}

// mayHavePiece reports whether piece i is not marked, but the disk has data for it.
func (b *Blob) mayHavePiece(i int) bool {
	if b.Have(i) {
		return false
	}
	off, n := b.pieceSpan(i)
	data := false
	err := b.layout.forEachExtent(off, n, func(file int, at, n int64) (bool, error) {
		f, err := b.openFile(file, false)
		if err != nil {
			return false, err
		}
		defer b.store.openFiles.release(f)
		data = hasData(f.File, at, n)
		return !data, nil
	})
	return data || err != nil
}

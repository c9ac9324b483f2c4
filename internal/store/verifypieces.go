package store

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/model"
)

// isPieceRight reads piece i and compares its hash. If the bytes cannot be read, the
// piece counts as wrong, because writing it again repairs it.
func (b *Blob) isPieceRight(i int, readAt func([]byte, int64) (int, error), buf []byte) (bool, error) {
	off, left := b.pieceSpan(i)
	leaves := make([]model.Hash, 0, (left+model.LeafSize-1)/model.LeafSize)
	for left > 0 {
		chunk := buf[:min(left, int64(len(buf)))]
		if _, err := readAt(chunk, off); isDamaged(err) {
			return false, nil
		} else if err != nil {
			return false, err
		}
		leaves = model.AppendLeaves(leaves, chunk)
		off += int64(len(chunk))
		left -= int64(len(chunk))
	}
	return model.FoldPiece(leaves, b.pieceLength, b.size) == b.hashes[i], nil
}

// isDamaged reports whether err means that the bytes are lost. Other errors say nothing about the
// bytes.
func isDamaged(err error) bool {
	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.EIO)
}

// checkPiece hashes piece i in the files and reports whether it is right. It sets or removes the
// mark accordingly.
func (b *Blob) checkPiece(i int) (bool, error) {
	buf := b.store.buffers.get()
	defer b.store.buffers.put(buf)
	right, err := b.isPieceRight(i, b.readInPlace, buf)
	if err != nil {
		return false, err
	}
	b.mu.Lock()
	b.setPiece(i, right)
	b.mu.Unlock()
	return right, nil
}

// VerifyPieces hashes all marked pieces as Pods read them, removes the marks of those that are wrong, and returns their
// indexes. It verifies a raw blob as a whole. If it finds wrong pieces, it writes the state file before it returns.
// Otherwise, a piece that was damaged without a change of the modification time would be trusted after a restart.
func (b *Blob) VerifyPieces(ctx context.Context) ([]int, error) { return b.verify(ctx, true) }

// VerifyChanged is like VerifyPieces, but hashes only the files for which ModifiedOnDisk is true. Both give files that
// were removed, replaced or resized their places and sizes back.
func (b *Blob) VerifyChanged(ctx context.Context) ([]int, error) { return b.verify(ctx, false) }

func (b *Blob) verify(ctx context.Context, all bool) (bad []int, err error) {
	if err := b.repairLock.acquire(ctx); err != nil {
		return nil, err
	}
	defer b.repairLock.release()
	changed, err := b.restoreChanged()
	if err != nil || len(changed) == 0 && !all {
		return nil, err
	}
	isChanged := func(file int) bool {
		_, found := slices.BinarySearch(changed, file)
		return found
	}
	if b.hashes == nil {
		bad, err = b.verifyWholeBlob(ctx)
	} else {
		bad, err = b.verifyMarked(ctx, func(i int) bool { return all || slices.ContainsFunc(b.filesOf(i), isChanged) })
	}
	if len(bad) > 0 {
		b.noteDamage(bad[0], isChanged)
	}
	if len(bad) == 0 && len(changed) == 0 {
		return nil, err
	}
	b.mu.RLock()
	verified := b.verified
	b.mu.RUnlock()
	if err == nil && !verified { // the unfinished sha256 may include wrong bytes
		err = b.restartHash(ctx)
	}
	if err == nil || b.hashes == nil && verified && ctx.Err() == nil { // on a full disk, only the state is not saved
		for _, file := range changed {
			b.watches[file].endVerifying()
			b.markDirty(file)
		}
	}
	if len(bad) == 0 {
		b.syncSoon()
		return nil, err
	}
	return bad, errors.Join(err, b.Sync())
}

// filesOf returns the files that have bytes of piece i.
func (b *Blob) filesOf(i int) (files []int) {
	off, n := b.pieceSpan(i)
	_ = b.layout.forEachExtent(off, n, func(file int, _, _ int64) (bool, error) {
		files = append(files, file)
		return true, nil
	})
	return files
}

// pathInModel returns the path of a file of the blob in its model, or "" if it has none.
func (b *Blob) pathInModel(file int) string {
	if b.layer == nil || file == skeletonFile {
		return ""
	}
	return b.layer.Files[file-1].Path
}

// noteDamage describes a wrong piece for LastDamage. If the piece spans several files, it blames those that have changed.
func (b *Blob) noteDamage(piece int, isChanged func(file int) bool) {
	files := b.filesOf(piece)
	if slices.ContainsFunc(files, isChanged) {
		files = slices.DeleteFunc(files, func(file int) bool { return !isChanged(file) })
	}
	files = slices.DeleteFunc(files, func(file int) bool { return b.pathInModel(file) == "" })
	damage := layerDamage(b.key, "has wrong bytes")
	if len(files) > 0 {
		damage = &DamageError{File: b.pathInModel(files[0]), Problem: "has wrong bytes"}
	}
	if len(files) > 1 {
		damage.Problem = "or a file that is stored next to it has wrong bytes"
	}
	b.entry.lastDamage.Store(damage)
}

// LastDamage describes the wrong pieces that were found last, also after their repair. It returns nil if none were found
// since the store was opened.
func (b *Blob) LastDamage() *DamageError { return b.entry.lastDamage.Load() }

// verifyMarked hashes the marked pieces for which pick returns true, and returns those that are wrong.
func (b *Blob) verifyMarked(ctx context.Context, pick func(i int) bool) ([]int, error) {
	var (
		mu  sync.Mutex
		bad []int
	)
	marked := bitmap.Bitmap(b.Bitmap())
	err := b.checkPieces(ctx, func(i int) bool { return marked.Has(i) && pick(i) }, func(i int, right bool) {
		if !right {
			mu.Lock()
			bad = append(bad, i)
			mu.Unlock()
		}
	})
	slices.Sort(bad)
	return bad, err
}

// checkPieces calls checkPiece for the pieces for which `pick` returns true, several at once. It
// passes the results to `tell`, which is called from several goroutines.
func (b *Blob) checkPieces(ctx context.Context, pick func(i int) bool, tell func(i int, right bool)) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(cap(b.store.hashers))
	for i := range b.pieces {
		if !pick(i) {
			continue
		}
		if groupCtx.Err() != nil {
			break
		}
		group.Go(func() error {
			if err := b.store.hashers.acquire(groupCtx); err != nil {
				return err
			}
			defer b.store.hashers.release()
			right, err := b.checkPiece(i)
			if err == nil {
				tell(i, right)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

func (b *Blob) verifyWholeBlob(ctx context.Context) ([]int, error) {
	if !b.Complete() {
		return nil, nil // a part of a raw blob cannot be verified
	}
	if err := b.restartHash(ctx); err != nil {
		return nil, err
	}
	b.mu.Lock()
	b.verified = false
	b.mu.Unlock()
	err := b.VerifyDigest(ctx)
	if isDamaged(err) {
		err = b.unmarkAllPieces(ctx)
	} else if _, corrupt := errors.AsType[*CorruptError](err); corrupt {
		err = nil
	}
	if err != nil || b.Complete() {
		return nil, err
	}
	return b.allPieces(), nil
}

func (b *Blob) allPieces() []int {
	all := make([]int, b.pieces)
	for i := range all {
		all[i] = i
	}
	return all
}

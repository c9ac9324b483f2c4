package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"
)

// Scrub is VerifyPieces for the full check, for which nobody waits. It also reads the disk's copy, leaves the
// page cache as it was, and yields to Pods without holding a lock. If only the disk's copy of a piece is wrong,
// it writes the cached one again, and the piece counts as right.
//
// If the sha256 of a complete layer is unknown, Scrub computes it from the same reads. If it is wrong, the error is a
// *CorruptError, and the models with that layer become unavailable.
func (b *Blob) Scrub(ctx context.Context) ([]int, error) {
	scrub := b.scrubPieces
	if b.hashes == nil {
		scrub = b.scrubRaw
	}
	wrong, err := scrub(ctx, b.store.newDiskReader())
	if b.entry.lost.cause() == nil && b.ModifiedOnDisk() { // the files have to be restored first
		return b.VerifyPieces(ctx)
	}
	b.mu.Lock()
	wrong = slices.DeleteFunc(wrong, b.unscrubbed.Has) // another check has had them repaired meanwhile
	if len(wrong) == 0 {
		b.mu.Unlock()
		return nil, err
	}
	b.noteDamage(wrong[0], func(int) bool { return false })
	for _, i := range wrong {
		b.setPiece(i, false)
	}
	verified := b.verified
	b.mu.Unlock()
	if !verified { // the unfinished sha256 may include wrong bytes
		err = errors.Join(err, b.restartHash(context.WithoutCancel(ctx)))
	}
	return wrong, errors.Join(err, b.Sync())
}

func (b *Blob) beginScrub(pieces ...int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, i := range pieces {
		b.unscrubbed.Clear(i)
	}
}

func (b *Blob) scrubPieces(ctx context.Context, r *diskReader) (wrong []int, err error) {
	needsDigest := b.Complete() && !b.Verified() && !b.Contradicted()
	sha, rightPieces := sha256.New(), 0
	read := func(p []byte, off int64) (int, error) {
		n, err := b.readFiles(p, off, func(file int, p []byte, at int64) (int, error) {
			return len(p), r.readAt(ctx, b.filePath(file), p, at)
		})
		if needsDigest {
			_, _ = sha.Write(p[:n]) // never fails
		}
		return n, err
	}
	for i := 0; i < b.pieces && b.Err() == nil; i++ {
		b.beginScrub(i)
		if !b.Have(i) {
			continue
		}
		r.stale = nil
		right, err := b.isPieceRight(i, read, r.chunk)
		if err != nil {
			return wrong, err
		}
		if !right || !b.rewriteStale(r) {
			wrong = append(wrong, i)
			continue
		}
		rightPieces++
	}
	if needsDigest && rightPieces == b.pieces {
		return nil, b.recordDigest(ctx, sha)
	}
	return wrong, nil
}

func (b *Blob) scrubRaw(ctx context.Context, r *diskReader) ([]int, error) {
	b.beginScrub(b.allPieces()...)
	if !b.Verified() {
		return nil, nil // VerifyDigest is still to come
	}
	sum := digest.SHA256.Digester()
	if err := r.hashFile(ctx, sum.Hash(), b.filePath(0), b.size); err != nil && !isDamaged(err) {
		return nil, err
	}
	if sum.Digest() == b.key.Digest && b.rewriteStale(r) {
		return nil, nil
	}
	return b.allPieces(), nil
}

// rewriteStale reports whether the disk has the bytes that r has read. A file that does not keep them is given up.
func (b *Blob) rewriteStale(r *diskReader) bool {
	if b.shared.Load() { // the store does not write to the file of another program
		return len(r.stale) == 0
	}
	err := r.rewriteStale()
	if failed, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(err, unix.EIO) {
		b.giveUp(failed.Path, err)
	}
	return err == nil
}

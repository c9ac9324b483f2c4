package store

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/stream"
)

// hashNextStep adds up to hashStep bytes to the sha256 of the whole blob, if their piece is marked. This happens soon
// after the piece was written, while it is still in memory. It reports whether there was such a piece.
func (b *Blob) hashNextStep(ctx context.Context) (bool, error) {
	b.mu.RLock()
	mayYield := b.hashes != nil && b.hashed < b.pieces && b.marked.Has(b.hashed) // a raw blob is of no use before
	b.mu.RUnlock()
	if awaited := b.store.cfg.Awaited; mayYield && awaited != nil && !awaited() {
		if err := b.store.paceHashing(ctx, int(min(hashStep, b.pieceLength))); err != nil {
			return false, err
		}
	}
	if err := b.hashLock.acquire(ctx); err != nil {
		return false, err
	}
	defer b.hashLock.release()
	b.mu.RLock()
	i, sum := b.hashed, b.hashState
	ready := i < b.pieces && b.marked.Has(i)
	b.mu.RUnlock()
	if !ready {
		return false, nil
	}
	off, length := b.pieceSpan(i)
	part := io.NewSectionReader(b, off+b.hashedPart, min(hashStep, length-b.hashedPart))
	err := b.store.hashers.acquire(ctx)
	if err == nil {
		buf := b.store.buffers.get()
		_, err = io.CopyBuffer(onlyWriter{b.hash}, stream.WithContext(ctx, part), buf)
		b.store.buffers.put(buf)
		b.store.hashers.release()
	}
	if b.hashedPart += hashStep; err == nil && b.hashedPart < length {
		return true, nil
	}
	b.hashedPart = 0
	if err == nil {
		sum, err = saveHash(b.hash)
	}
	if err != nil { // the hash may include a part of the piece
		var resumeErr error
		b.hash, resumeErr = restoreHash(sum)
		return false, errors.Join(err, resumeErr)
	}
	b.mu.Lock()
	b.hashed, b.hashState, b.changed = i+1, sum, true
	if b.missing == 0 { // containerd may now wait only for this
		b.notifyChange()
	}
	b.mu.Unlock()
	b.syncLater()
	return true, nil
}

// PostponeDigest replaces Config.PostponeDigests for this blob until it is closed, even if it is raw: its sha256 waits
// as long as the function returns true. It is for callers whose readers verify the pieces themselves.
func (b *Blob) PostponeDigest(while func() bool) { b.postponed.Store(&while) }

func (b *Blob) isDigestPostponed() bool {
	if while := b.postponed.Load(); while != nil {
		return (*while)()
	}
	return b.hashes != nil && b.store.cfg.isUrgent()
}

// runWorker hashes pieces for the sha256 of the whole blob as they are marked, from RequestDigest until ctx ends.
func (b *Blob) runWorker(ctx context.Context) {
	select {
	case <-b.digestRequested:
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		if b.awaitHashing(ctx) != nil {
			return
		}
		more, err := b.hashNextStep(ctx)
		if err != nil && ctx.Err() == nil {
			b.store.log.WarnContext(ctx, "cannot hash a blob", "digest", b.key.Digest, "error", err)
		}
		if !more {
			awaitWakeup(ctx, b.wakeup, false)
		}
	}
}

// awaitHashing waits while the rest of the sha256 is postponed.
func (b *Blob) awaitHashing(ctx context.Context) error {
	for b.Err() == nil && !b.Verified() && b.isDigestPostponed() {
		if err := retry.Sleep(ctx, postponedPause); err != nil {
			return err
		}
	}
	return b.Err()
}

// onlyWriter hides ReadFrom, so that io.CopyBuffer uses its buffer.
type onlyWriter struct{ io.Writer }

// restartHash makes the next VerifyDigest hash the blob from the beginning.
func (b *Blob) restartHash(ctx context.Context) error {
	if err := b.hashLock.acquire(ctx); err != nil {
		return err
	}
	defer b.hashLock.release()
	sha, err := restoreHash(nil)
	if err != nil {
		return err
	}
	b.hash, b.hashedPart = sha, 0
	b.mu.Lock()
	b.hashed, b.hashState, b.changed = 0, nil, true
	b.mu.Unlock()
	b.syncLater()
	return nil
}

// VerifyDigest hashes the rest of the blob and checks its sha256. For a layer, it also checks the
// headers of the tar. If it returns nil, Verified is true.
//
// The errors are:
//   - ErrIncomplete if pieces are missing, or were found to be damaged on the disk,
//   - *CorruptError if all pieces are right and the sha256 is wrong,
//   - *CorruptError if the sha256 of a raw blob is wrong; this also unmarks all its pieces,
//   - *model.SkeletonError if the headers do not match the file table.
func (b *Blob) VerifyDigest(ctx context.Context) error { return b.verifyDigest(ctx, false) }

// verifyDigest is VerifyDigest. again means that it has restarted the hash.
func (b *Blob) verifyDigest(ctx context.Context, again bool) error {
	for more := true; more; {
		err := b.awaitHashing(ctx)
		if err != nil {
			return err
		}
		more, err = b.hashNextStep(ctx)
		if isDamaged(err) && b.hashes != nil {
			if err = b.recheckPieces(ctx); err == nil {
				more, err = b.hashNextStep(ctx)
			}
		}
		if err != nil {
			return err
		}
	}
	b.mu.RLock()
	missing, hashed := b.missing, b.hashed == b.pieces
	verified, sum := b.verified, b.hashState
	b.mu.RUnlock()
	if missing > 0 || !hashed {
		return fmt.Errorf("blob %s: %d of %d pieces missing: %w", b.key.Digest, missing, b.pieces, ErrIncomplete)
	}
	if !verified {
		if err := b.checkDigest(ctx, sum, again); err != nil {
			return err
		}
	}
	if err := b.checkSkeleton(ctx); err != nil {
		return err
	}
	b.requestSync(b.hashes != nil) // containerd syncs its own copy of a raw blob now, and gets the disk first
	return nil
}

// checkDigest compares the sha256 of the whole blob with its digest. saved is the state of the
// hash.
func (b *Blob) checkDigest(ctx context.Context, saved []byte, again bool) error {
	sha, err := restoreHash(saved)
	if err != nil {
		return err
	}
	sum := sha.Sum(nil)
	if fmt.Sprintf("%x", sum) == b.key.Digest.Encoded() {
		b.mu.Lock()
		b.verified, b.changed = true, true
		b.notifyChange()
		b.mu.Unlock()
		return nil
	}
	if b.hashes == nil {
		return errors.Join(b.corruptError(sum), b.unmarkAllPieces(ctx))
	}
	if err := b.recheckPieces(ctx); err != nil { // perhaps the disk is damaged, and the manifest is right
		return err
	}
	b.mu.RLock()
	known := b.digestWrong
	b.mu.RUnlock()
	if !again && !known { // the hash may include damaged bytes that were repaired afterwards
		if err := b.restartHash(ctx); err != nil {
			return err
		}
		return b.verifyDigest(ctx, true)
	}
	b.mu.Lock()
	b.digestWrong, b.changed = true, true
	b.mu.Unlock()
	return errors.Join(b.corruptError(sum), b.Sync())
}

// recheckPieces hashes all marked pieces again. If some are wrong, it removes their marks and
// returns ErrIncomplete. It also restores files that were cut or removed, so a read that has failed may succeed afterwards.
func (b *Blob) recheckPieces(ctx context.Context) error {
	bad, err := b.VerifyPieces(ctx)
	if err != nil || len(bad) == 0 {
		return err
	}
	return fmt.Errorf("blob %s: %d pieces changed on disk: %w", b.key.Digest, len(bad), ErrIncomplete)
}

// unmarkAllPieces removes all marks of a raw blob whose sha256 is wrong. There is no way to tell which of its pieces
// are wrong.
func (b *Blob) unmarkAllPieces(ctx context.Context) error {
	b.mu.Lock()
	for i := range b.pieces {
		b.setPiece(i, false)
	}
	b.mu.Unlock()
	return errors.Join(b.restartHash(ctx), b.Sync())
}

// checkSkeleton checks once that the headers of the tar match the file table. If they do not, it first checks whether
// the disk is damaged, and returns ErrIncomplete in that case.
func (b *Blob) checkSkeleton(ctx context.Context) error {
	b.mu.RLock()
	done := b.skeletonRight || b.layer == nil
	b.mu.RUnlock()
	if done {
		return nil
	}
	if b.layer.VerifySkeleton(b) != nil {
		if err := b.recheckPieces(ctx); err != nil {
			return err
		}
		if err := b.layer.VerifySkeleton(b); err != nil {
			return err
		}
	}
	b.mu.Lock()
	b.skeletonRight, b.changed = true, true
	b.mu.Unlock()
	return nil
}

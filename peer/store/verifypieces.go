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
	"github.com/shoal-project/shoal/model"
)

// isPieceRight reads piece i from the disk and compares its hash. If the bytes cannot be read, the
// piece counts as wrong, because writing it again repairs it.
func (b *Blob) isPieceRight(i int) (bool, error) {
	off, left := b.pieceSpan(i)
	buf := b.store.buffers.get()
	defer b.store.buffers.put(buf)
	leaves := make([]model.Hash, 0, (left+model.LeafSize-1)/model.LeafSize)
	for left > 0 {
		chunk := buf[:min(left, chunkSize)]
		if _, err := b.ReadAt(chunk, off); isDamaged(err) {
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

// checkPiece hashes piece i from the disk and reports whether it is right. It sets or removes the
// mark accordingly.
func (b *Blob) checkPiece(i int) (bool, error) {
	right, err := b.isPieceRight(i)
	if err != nil {
		return false, err
	}
	b.mu.Lock()
	b.setPiece(i, right)
	b.mu.Unlock()
	return right, nil
}

// VerifyPieces hashes all marked pieces from the disk, removes the marks of those that are wrong, and returns their
// indexes. It verifies a raw blob as a whole. If it finds wrong pieces, it writes the state file before it returns.
// Otherwise, a piece that was damaged without a change of the modification time would be trusted after a restart.
func (b *Blob) VerifyPieces(ctx context.Context) ([]int, error) {
	if b.hashes == nil {
		return b.verifyWholeBlob(ctx)
	}
	var (
		mu  sync.Mutex
		bad []int
	)
	marked := bitmap.Bitmap(b.Bitmap())
	err := b.checkPieces(ctx, marked.Has, func(i int, right bool) {
		if !right {
			mu.Lock()
			bad = append(bad, i)
			mu.Unlock()
		}
	})
	slices.Sort(bad)
	if len(bad) > 0 {
		err = errors.Join(err, b.Sync())
	}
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
	bad := make([]int, b.pieces)
	for i := range bad {
		bad[i] = i
	}
	return bad, nil
}

package pullthrough

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/stream"
)

const (
	// receivedFor is how long a blob is suspect after a client has received all of it. containerd keeps a blob that it
	// has received, and requests it again only if it was wrong. maxReceived is how many blobs can be suspect.
	receivedFor = 10 * time.Minute
	maxReceived = 4096
	// copyBytes is how much is read from the disk at once.
	copyBytes = 256 << 10
	// digestPatience is how long a reader gets no byte of a stored layer whose sha256 is being computed. It is enough
	// for about 100 GiB. The endpoint gives a request up after four minutes of silence, and containerd after five.
	digestPatience = 2 * time.Minute
)

// errChanged means that a client may have received wrong bytes.
var errChanged = errors.New("the blob was damaged while it was read, and is fetched again")

// copyChecked copies the n bytes at off of a blob of size bytes. It calls check before it copies the last byte of the
// blob.
//
// containerd verifies the digest of a blob that it has received completely, and a wrong blob fails the whole pull. If
// the connection breaks before the last byte, containerd asks another host. So the last byte is held back if the blob
// is known to be wrong.
func copyChecked(off, n, size int64, copyRange func(off, n int64) error, check func() error) error {
	if n == 0 || off+n < size {
		return copyRange(off, n)
	}
	if err := copyRange(off, n-1); err != nil {
		return err
	}
	if err := check(); err != nil {
		return err
	}
	return copyRange(size-1, 1)
}

// storedBlob is a blob that is complete in the store.
type storedBlob struct {
	*store.Reader
	server *Server
	digest digest.Digest
}

// Wait implements pullapi.Blob. It hashes a suspect blob first.
func (b *storedBlob) Wait(ctx context.Context, _ int64) error {
	if _, _, suspect := b.server.received.Get(b.digest, time.Now()); !suspect && !b.ModifiedOnDisk() {
		return nil
	}
	right, err := b.server.cfg.Transfers.Verify(ctx, b.Reader)
	if err != nil {
		return err
	}
	b.server.received.Delete(b.digest)
	if !right {
		return errChanged
	}
	return nil
}

// CopyRange implements pullapi.Blob.
func (b *storedBlob) CopyRange(ctx context.Context, w io.Writer, off, n int64) error {
	buf := make([]byte, min(copyBytes, max(1, n)))
	return copyChecked(off, n, b.Size(), func(off, n int64) error {
		_, err := io.CopyBuffer(onlyWriter{w}, stream.WithContext(ctx, io.NewSectionReader(b, off, n)), buf)
		return err
	}, func() error {
		b.server.received.Put(b.digest, struct{}{}, time.Now())
		if b.ModifiedOnDisk() {
			return errChanged
		}
		return nil
	})
}

// onlyWriter hides the method ReadFrom, which would allocate its own buffer.
type onlyWriter struct{ io.Writer }

// Close implements pullapi.Blob.
func (b *storedBlob) Close() { _ = b.Reader.Close() } // it was only read

// arrivingBlob is one reader of a pulledBlob.
type arrivingBlob struct {
	server *Server
	blob   *pulledBlob
	// unconfirmed means that the reader may get only what its own registry sends.
	unconfirmed bool
	// reference is the blob in the reader's repository.
	reference string
	seen      progress
	// heldUntil is when the reader gets bytes even if the sha256 is unknown. It is zero for a blob that still arrives.
	heldUntil time.Time
}

// isStoredLayer reports whether the blob is a complete layer of a model. Only its sha256 may still be missing.
func (b *arrivingBlob) isStoredLayer() bool {
	stored := b.blob.layer.Blob()
	return !stored.Key().Root.IsZero() && stored.Complete()
}

// Size implements pullapi.Blob.
func (b *arrivingBlob) Size() int64 { return b.blob.layer.Blob().Size() }

// Wait implements pullapi.Blob. At the end of the blob, it returns when the digest of the whole blob is verified.
func (b *arrivingBlob) Wait(ctx context.Context, off int64) error {
	if err := b.awaitDigest(ctx); err != nil {
		return err
	}
	if err := b.blob.layer.WaitAt(ctx, off); err != nil {
		return err
	}
	if b.unconfirmed && b.blob.layer.WasShared() {
		return errUnconfirmed
	}
	return nil
}

// awaitDigest waits for the sha256 until heldUntil. If containerd has got no byte of a wrong layer, its pull continues
// with another host. Otherwise the pull may fail.
func (b *arrivingBlob) awaitDigest(ctx context.Context) error {
	if !time.Now().Before(b.heldUntil) || b.blob.layer.Blob().Verified() {
		return nil
	}
	limited, cancel := context.WithDeadline(ctx, b.heldUntil)
	defer cancel()
	if err := b.blob.layer.WaitAt(limited, b.Size()); limited.Err() == nil {
		return err
	}
	return ctx.Err()
}

// CopyRange implements pullapi.Blob.
func (b *arrivingBlob) CopyRange(ctx context.Context, w io.Writer, off, n int64) error {
	layer, size := b.blob.layer, b.Size()
	damages, buf := layer.Damages(), make([]byte, min(copyBytes, max(1, n)))
	return copyChecked(off, n, size, func(off, n int64) error {
		return b.copyPieces(ctx, w, off, n, buf)
	}, func() error {
		if err := b.Wait(ctx, size); err != nil {
			return err
		}
		if layer.Damages() != damages {
			return errChanged
		}
		b.server.received.Put(b.blob.digest, struct{}{}, time.Now())
		return nil
	})
}

// copyPieces copies the n bytes at off as their pieces arrive.
func (b *arrivingBlob) copyPieces(ctx context.Context, w io.Writer, off, n int64, buf []byte) error {
	blob := b.blob.layer.Blob()
	for end := off + n; off < end; {
		if err := b.Wait(ctx, off); err != nil {
			return err
		}
		pieceEnd := (off/blob.PieceLength() + 1) * blob.PieceLength()
		next := buf[:min(int64(len(buf)), end-off, pieceEnd-off)]
		if k, err := blob.ReadAt(next, off); k < len(next) {
			return fmt.Errorf("after %d bytes: %w", k, err)
		}
		if _, err := w.Write(next); err != nil {
			return err
		}
		off += int64(len(next))
	}
	return nil
}

// Close implements pullapi.Blob.
func (b *arrivingBlob) Close() { b.server.removeReader(b.blob) }

var (
	_    pullapi.Blob         = (*storedBlob)(nil)
	_, _ pullapi.ArrivingBlob = (*arrivingBlob)(nil), pendingBlob{}
)

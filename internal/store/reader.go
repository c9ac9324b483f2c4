package store

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/opencontainers/go-digest"
)

// Reader reads a verified blob.
type Reader struct{ blob *Blob }

// Size returns the blob's length in bytes.
func (r *Reader) Size() int64 { return r.blob.size }

// ReadAt implements io.ReaderAt.
func (r *Reader) ReadAt(p []byte, off int64) (int, error) { return r.blob.ReadAt(p, off) }

// Key returns the blob's key.
func (r *Reader) Key() Key { return r.blob.key }

// ModifiedOnDisk reports whether a file of the blob was changed by something other than the store.
func (r *Reader) ModifiedOnDisk() bool { return r.blob.ModifiedOnDisk() }

// Verify hashes the blob again and reports whether it is right. If it is wrong, OpenVerified does
// not return it any more.
func (r *Reader) Verify(ctx context.Context) (bool, error) {
	bad, err := r.blob.VerifyPieces(ctx)
	return len(bad) == 0, err
}

// Close ends the use of the blob.
func (r *Reader) Close() error { return r.blob.Close() }

var _ io.ReaderAt = (*Reader)(nil)

// OpenVerified opens a blob with this digest whose sha256 is known to be right, whatever its pieces
// root is. The error is ErrNotFound if there is none.
func (s *Store) OpenVerified(ctx context.Context, d digest.Digest) (*Reader, error) {
	s.mu.Lock()
	var found []Key
	for key, e := range s.blobs {
		if key.Digest == d && (e.verified || e.blob != nil) {
			found = append(found, key)
		}
	}
	s.mu.Unlock()
	for _, key := range found {
		blob, err := s.OpenBlob(ctx, key)
		if errors.Is(err, ErrNotFound) {
			continue // it was removed meanwhile
		}
		if err != nil {
			return nil, err
		}
		if blob.Verified() { // opening it may have shown that it is damaged
			return &Reader{blob}, nil
		}
		if err := blob.Close(); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("blob %s: %w", d, ErrNotFound)
}

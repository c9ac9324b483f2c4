package store

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// hashStep is how many bytes are hashed between two calls of the Pacer.
const hashStep = 1 << 20

// diskReader reads files for the full check. It returns what a Pod would read, and notes where the disk has other bytes.
type diskReader struct {
	store  *Store
	copies disk.CopyReader
	chunk  []byte
	stale  []staleRange
}

// staleRange is a part of a file that differs between the disk and the page cache.
type staleRange struct {
	path  string
	at, n int64
	sum   [sha256.Size]byte // of what readAt has returned
}

func (s *Store) newDiskReader() *diskReader {
	return &diskReader{store: s, chunk: make([]byte, hashStep)}
}

// paceHashing is called without locks before n bytes are hashed in the background.
func (s *Store) paceHashing(ctx context.Context, n int) error {
	if s.cfg.Pacer == nil {
		return ctx.Err()
	}
	err := s.cfg.Pacer.WaitBackground(ctx, n)
	return cmp.Or(ctx.Err(), err)
}

func (r *diskReader) readAt(ctx context.Context, path string, p []byte, at int64) error {
	if err := r.store.paceHashing(ctx, len(p)); err != nil {
		return err
	}
	same, err := r.copies.ReadAt(path, p, at)
	if errors.Is(err, errors.ErrUnsupported) {
		if !r.store.warnedOfCache.Swap(true) {
			r.store.log.WarnContext(ctx, "the full check cannot see the disk's copy of cached files", "error", err)
		}
		return nil
	}
	if err == nil && !same {
		r.stale = append(r.stale, staleRange{path, at, int64(len(p)), sha256.Sum256(p)})
	}
	return err
}

func (r *diskReader) hashFile(ctx context.Context, hash io.Writer, path string, size int64) error {
	for at := int64(0); at < size; at += hashStep {
		chunk := r.chunk[:min(size-at, hashStep)]
		if err := r.readAt(ctx, path, chunk, at); err != nil {
			return err
		}
		_, _ = hash.Write(chunk) // never fails
	}
	return nil
}

// rewriteStale is called when all that was read is verified. It writes the stale ranges to the disk again.
func (r *diskReader) rewriteStale() error {
	for _, stale := range r.stale {
		if err := r.rewrite(stale); err != nil {
			r.store.log.Error("cannot repair the disk's copy of a file from memory", "path", stale.path, "error", err)
			return err
		}
		r.store.log.Warn("the disk had wrong bytes, and got the right ones from memory; check the disk", "path", stale.path)
	}
	return nil
}

func (r *diskReader) rewrite(stale staleRange) error {
	p := r.chunk[:stale.n]
	if _, err := r.copies.ReadAt(stale.path, p, stale.at); err != nil || sha256.Sum256(p) != stale.sum {
		return errors.New("the right bytes have left the page cache")
	}
	before, err := os.Stat(stale.path)
	if err != nil {
		return err
	}
	f, err := openWritable(stale.path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteAt(p, stale.at)
	// With a new modification time, Pods would wait until the whole file is hashed again.
	if err := cmp.Or(err, os.Chtimes(stale.path, time.Time{}, before.ModTime()), r.store.fsync(f)); err != nil {
		return err
	}
	if same, err := r.copies.ReadAt(stale.path, p, stale.at); err != nil || same && sha256.Sum256(p) == stale.sum {
		return err
	}
	return &fs.PathError{Op: "read back", Path: stale.path, Err: unix.EIO}
}

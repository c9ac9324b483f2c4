package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
)

// Scratch is a file for bytes that need not survive a restart. Its size counts for the store's limits
// until Close. It has no name, so the kernel frees it when the process dies. It is safe for concurrent
// use.
type Scratch struct {
	store   *Store
	file    *os.File
	size    int64
	written atomic.Int64 // bytes in all writes, which is an estimate of the allocated ones until it reaches size
}

// CreateScratch reserves size bytes, like CreateBlob, and returns a file for them. The caller should fill the file
// once before it overwrites any part. The error may be ErrNoSpace.
func (s *Store) CreateScratch(ctx context.Context, size int64) (*Scratch, error) {
	if err := s.spaceLock.acquire(ctx); err != nil {
		return nil, err
	}
	defer s.spaceLock.release()
	if err := s.makeSpace(ctx, map[Key]int64{{}: size}); err != nil {
		return nil, fmt.Errorf("scratch file of %d bytes: %w", size, err)
	}
	if err := s.makeFolders(); err != nil {
		return nil, err
	}
	file, err := os.CreateTemp(s.blobsDir, trashPrefix) // after a crash in this function, Open removes it
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	scratch := &Scratch{store: s, file: file, size: size}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scratches[scratch] = true
	return scratch, nil
}

// ReadAt implements io.ReaderAt.
func (f *Scratch) ReadAt(p []byte, off int64) (int, error) { return f.file.ReadAt(p, off) }

// WriteAt implements io.WriterAt.
func (f *Scratch) WriteAt(p []byte, off int64) (int, error) {
	if off < 0 || off > f.size-int64(len(p)) {
		return 0, fmt.Errorf("scratch file: write of %d bytes at %d passes its end at %d", len(p), off, f.size)
	}
	n, err := f.file.WriteAt(p, off)
	f.written.Add(int64(n))
	return n, err
}

// Close deletes the file, and frees its space.
func (f *Scratch) Close() error {
	err := f.file.Close()
	f.store.mu.Lock()
	defer f.store.mu.Unlock()
	delete(f.store.scratches, f)
	return err
}

package store

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// blobEntry is what the store knows about a blob. A blob is open while somebody uses it, and closed
// otherwise.
type blobEntry struct {
	key        Key
	size       int64
	loadLock   semaphore                   // held while the blob is created, opened or closed
	lastDamage atomic.Pointer[DamageError] // see Blob.LastDamage
	lost       lostFiles

	// Store.mu guards the fields below.
	users            int
	blob             *Blob // nil if it is closed
	onDisk           bool
	reserved         bool       // disk space is reserved for all of it
	complete         bool       // of a closed blob
	verified         bool       // of a closed blob
	allocatedBytes   int64      // of a closed blob
	shared           bool       // of a closed blob; see isShared
	lastUsed         time.Time  // when it was closed
	removeWhenClosed bool       // it is removed when the last user closes it
	twin             *blobEntry // of a raw blob: a layer that has the same file; see relink.go
}

// CreateBlob returns the blob that spec describes, and creates it if the store does not have it. The blob may have
// marked pieces already. All callers get the same Blob, and each of them calls Close. After a crash, pieces whose state
// is unknown are hashed first (see recoverPieces).
//
// The error may be ErrNoSpace, ErrClosed, model.ErrRootMismatch or a *model.LayerError.
func (s *Store) CreateBlob(ctx context.Context, spec Spec) (*Blob, error) {
	if err := spec.validate(); err != nil {
		return nil, err
	}
	return s.acquireBlob(ctx, spec.Key(), &spec)
}

// OpenBlob returns a blob that the store has, like CreateBlob. The blob may be incomplete. The
// error may be ErrNotFound.
func (s *Store) OpenBlob(ctx context.Context, key Key) (*Blob, error) {
	return s.acquireBlob(ctx, key, nil)
}

// acquireBlob adds a user to a blob and opens it. If spec is not nil, it creates the blob if
// necessary.
func (s *Store) acquireBlob(ctx context.Context, key Key, spec *Spec) (*Blob, error) {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil, ErrClosed
	}
	e := s.blobs[key]
	if e == nil && spec == nil {
		s.mu.Unlock()
		return nil, fmt.Errorf("blob %s: %w", key, ErrNotFound)
	}
	if e == nil {
		e = &blobEntry{key: key, size: spec.Size, loadLock: newMutex()}
		s.blobs[key] = e
	}
	e.users++
	e.removeWhenClosed = false
	s.mu.Unlock()

	if err := e.loadLock.acquire(ctx); err != nil {
		return nil, errors.Join(err, s.releaseBlob(e))
	}
	blob, err := s.loadForUse(ctx, e, spec)
	e.loadLock.release()
	if err != nil {
		return nil, errors.Join(err, s.releaseBlob(e))
	}
	return blob, nil
}

// loadForUse returns the open blob. It opens or creates the blob if necessary. e.loadLock is held.
func (s *Store) loadForUse(ctx context.Context, e *blobEntry, spec *Spec) (*Blob, error) {
	s.mu.Lock()
	blob, onDisk, closed := e.blob, e.onDisk, s.closed
	s.mu.Unlock()
	if blob == nil && onDisk && !exists(filepath.Join(s.blobsDir, e.key.dir())) { // something has removed its folder
		onDisk = false
		s.mu.Lock()
		e.onDisk, e.complete, e.verified, e.allocatedBytes = false, false, false, 0
		s.mu.Unlock()
	}
	switch {
	case closed:
		return nil, ErrClosed
	case blob != nil && blob.Err() != nil && spec == nil:
		return nil, fmt.Errorf("%w: %w", ErrNotFound, blob.Err())
	case blob != nil:
		return blob, blob.Err() // a failed blob gets no new users, so that it is closed soon
	case spec == nil && !onDisk:
		return nil, fmt.Errorf("blob %s: %w", e.key, ErrNotFound)
	case spec != nil && spec.Size != e.size:
		return nil, fmt.Errorf("blob %s: has %d bytes, not %d", e.key, e.size, spec.Size)
	}
	var err error
	isRelinked := !onDisk && spec.from != nil
	if !isRelinked {
		if err = s.reserveBlob(ctx, e); err != nil {
			return nil, err
		}
	}
	blob = s.reopen(e)
	if blob == nil && !onDisk {
		err = s.makeBlobFolder(e, *spec)
	}
	if blob == nil && err == nil {
		blob, err = s.loadBlob(ctx, e, spec)
	}
	if isRelinked && err == nil {
		err = blob.takeOwnFiles(spec.from)
	}
	if err != nil {
		return nil, fmt.Errorf("blob %s: %w", e.key, err)
	}
	blob.stop = concurrent.Start(context.WithoutCancel(ctx), blob.runWorker)
	blob.wakeWorker()
	s.mu.Lock()
	e.blob = blob
	s.mu.Unlock()
	return blob, nil
}

// releaseBlob removes a user from a blob, and closes the blob if that was the last user.
func (s *Store) releaseBlob(e *blobEntry) error {
	s.mu.Lock()
	if e.users == 0 {
		s.mu.Unlock()
		return fmt.Errorf("blob %s: closed more often than created", e.key)
	}
	e.users--
	last := e.users == 0
	s.mu.Unlock()
	if !last {
		return nil
	}
	e.loadLock <- struct{}{}
	defer e.loadLock.release()
	s.mu.Lock()
	again := e.users > 0
	s.mu.Unlock()
	if again {
		return nil
	}
	err := s.closeBlob(e)
	s.mu.Lock()
	remove := e.removeWhenClosed && e.users == 0
	if e.users == 0 && !e.onDisk && s.blobs[e.key] == e {
		delete(s.blobs, e.key) // it could not be created
	}
	s.mu.Unlock()
	if remove {
		return errors.Join(err, s.removeBlob(e))
	}
	return err
}

// closeBlob closes a blob, and leaves it to the syncer. e.loadLock is held.
func (s *Store) closeBlob(e *blobEntry) error {
	s.mu.Lock()
	blob := e.blob
	e.reserved = e.reserved && blob != nil
	s.mu.Unlock()
	if blob == nil {
		return nil
	}
	blob.stop()
	blob.postponed.Store(nil)
	synced := blob.isSynced()
	if synced {
		s.openFiles.closeBelow(blob.dir)
	}
	size, allocErr := blob.AllocatedBytes()
	shared := blob.Shared()
	now := time.Now()
	usedErr := setLastUsed(filepath.Join(blob.dir, specFile), now)
	s.mu.Lock()
	e.blob, e.reserved, e.lastUsed = nil, false, now
	e.complete, e.verified, e.allocatedBytes, e.shared = blob.Complete(), blob.Verified(), size, shared
	if !synced {
		s.closing[e.key] = blob
		s.syncer.add(blob, true)
	}
	s.mu.Unlock()
	return errors.Join(allocErr, usedErr)
}

// VerifiedSize returns the size of a blob in bytes, if its sha256 is known to be right. It does not
// open the blob.
func (s *Store) VerifiedSize(key Key) (int64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.blobs[key]
	if e == nil {
		return 0, false
	}
	if e.blob != nil {
		return e.size, e.blob.Verified()
	}
	return e.size, e.verified
}

// BlobInfo describes a blob of the store.
type BlobInfo struct {
	Key  Key
	Size int64 // bytes
	// HeldBytes is how many bytes of the blob are there. If the blob is incomplete and closed, it
	// is the disk space that the blob takes.
	HeldBytes          int64
	Complete, Verified bool
	InUse              bool
	// LastUsed is when the blob was last closed.
	LastUsed time.Time
}

// Blobs returns all blobs, in any order.
func (s *Store) Blobs() []BlobInfo {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]BlobInfo, 0, len(s.blobs))
	for _, e := range s.blobs {
		if !e.onDisk {
			continue
		}
		info := BlobInfo{Key: e.key, Size: e.size, HeldBytes: e.allocatedBytes, Complete: e.complete, Verified: e.verified, InUse: e.users > 0}
		info.LastUsed = e.lastUsed
		if e.blob != nil {
			info.HeldBytes, info.Complete, info.Verified = e.blob.HeldBytes(), e.blob.Complete(), e.blob.Verified()
		} else if e.complete {
			info.HeldBytes = e.size
		}
		all = append(all, info)
	}
	return all
}

// heldBytes is as in BlobInfo. Store.mu is held.
func (e *blobEntry) heldBytes() int64 {
	switch {
	case e.blob != nil:
		return e.blob.HeldBytes()
	case e.complete:
		return e.size
	}
	return e.allocatedBytes
}

// isShared reports whether another program has the same file, so that removing the blob would free
// no space. Store.mu is held.
func (e *blobEntry) isShared() bool {
	if e.blob != nil {
		return e.blob.Shared()
	}
	return e.shared
}

package cachedisk

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
)

// Store has the methods of store.Store that the mirror uses. Until Open has succeeded, it is empty and has no room. So a
// mirror can start while its disk fails. It is safe for concurrent use.
type Store struct {
	Config store.Config

	opening sync.Mutex
	open    atomic.Pointer[store.Store]
}

// Open opens the store, unless it is open.
func (s *Store) Open(ctx context.Context) error {
	s.opening.Lock()
	defer s.opening.Unlock()
	if s.open.Load() != nil {
		return nil
	}
	opened, err := store.Open(ctx, s.Config)
	if err == nil {
		s.open.Store(opened)
	}
	return err
}

// OpenBlob is that of store.Store.
func (s *Store) OpenBlob(ctx context.Context, key store.Key) (*store.Blob, error) {
	if open := s.open.Load(); open != nil {
		return open.OpenBlob(ctx, key)
	}
	return nil, store.ErrNotFound
}

// CreateBlob is that of store.Store.
func (s *Store) CreateBlob(ctx context.Context, spec store.Spec) (*store.Blob, error) {
	if open := s.open.Load(); open != nil {
		return open.CreateBlob(ctx, spec)
	}
	return nil, store.ErrNoSpace
}

// CreateScratch is that of store.Store.
func (s *Store) CreateScratch(ctx context.Context, size int64) (*store.Scratch, error) {
	if open := s.open.Load(); open != nil {
		return open.CreateScratch(ctx, size)
	}
	return nil, store.ErrNoSpace
}

// RemoveBlob is that of store.Store.
func (s *Store) RemoveBlob(key store.Key) error {
	if open := s.open.Load(); open != nil {
		return open.RemoveBlob(key)
	}
	return store.ErrNotFound
}

// Blobs is that of store.Store.
func (s *Store) Blobs() []store.BlobInfo {
	if open := s.open.Load(); open != nil {
		return open.Blobs()
	}
	return nil
}

// VerifiedSize is that of store.Store.
func (s *Store) VerifiedSize(key store.Key) (int64, bool) {
	if open := s.open.Load(); open != nil {
		return open.VerifiedSize(key)
	}
	return 0, false
}

// Headroom is that of store.Store.
func (s *Store) Headroom() (int64, error) {
	if open := s.open.Load(); open != nil {
		return open.Headroom()
	}
	return 0, nil
}

// Pins is that of store.Store.
func (s *Store) Pins() map[string][]digest.Digest {
	if open := s.open.Load(); open != nil {
		return open.Pins()
	}
	return nil
}

// Pin is that of store.Store. Before Open it does nothing, so the caller has to pin again and again.
func (s *Store) Pin(d digest.Digest, owner string) error {
	if open := s.open.Load(); open != nil {
		return open.Pin(d, owner)
	}
	return nil
}

// Unpin is that of store.Store.
func (s *Store) Unpin(d digest.Digest, owner string) error {
	if open := s.open.Load(); open != nil {
		return open.Unpin(d, owner)
	}
	return nil
}

// Sync is that of store.Store.
func (s *Store) Sync(ctx context.Context) error {
	if open := s.open.Load(); open != nil {
		return open.Sync(ctx)
	}
	return nil
}

// Close is that of store.Store.
func (s *Store) Close() error {
	if open := s.open.Load(); open != nil {
		return open.Close()
	}
	return nil
}

package store

import (
	"context"
	"fmt"
)

// ReserveOutside keeps `bytes` of the store's file system free for another program, in addition to Config.KeepFree.
// It replaces the last such reservation, and 0 ends it. The bytes do not count for Config.Quota.
//
// It first makes sure that `needed` bytes are free, and removes models and blobs that nobody needs for that. If this is
// impossible, it removes and reserves nothing, and returns how many bytes are missing.
//
// The store does not see what the program writes. So `bytes` must leave out what it writes before the next call.
// Otherwise those bytes would count twice, and the disk would seem too full.
func (s *Store) ReserveOutside(ctx context.Context, needed, bytes int64) (missing int64, err error) {
	s.outside.Store(0)
	if needed == 0 && bytes == 0 {
		return 0, nil
	}
	if err := s.spaceLock.acquire(ctx); err != nil {
		return 0, err
	}
	defer s.spaceLock.release()
	after, err := s.countSpace(nil, true, nil)
	if err != nil {
		return 0, err
	}
	if missing = s.cfg.KeepFree + after.coming + needed - after.free; missing > 0 {
		return missing, nil
	}
	now, err := s.countSpace(nil, false, nil)
	if err != nil {
		return 0, err
	}
	if err := s.removeUntilFree(ctx, s.cfg.KeepFree+now.coming+needed-now.free, &Freed{}); err != nil {
		return 0, fmt.Errorf("room for %d bytes of another program: %w", needed, err)
	}
	s.outside.Store(bytes)
	return 0, nil
}

// Dir returns the store's folder.
func (s *Store) Dir() string { return s.cfg.Dir }

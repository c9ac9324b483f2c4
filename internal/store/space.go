package store

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
)

// reserveBlob reserves space for a whole blob before anything is written. It removes other blobs
// and models if necessary. e.loadLock is held.
func (s *Store) reserveBlob(ctx context.Context, e *blobEntry) error {
	s.mu.Lock()
	whole := e.complete || e.reserved
	s.mu.Unlock()
	if whole {
		return nil
	}
	if err := s.spaceLock.acquire(ctx); err != nil {
		return err
	}
	defer s.spaceLock.release()
	if err := s.makeSpace(ctx, map[Key]int64{e.key: e.size}); err != nil {
		return fmt.Errorf("blob %s of %d bytes: %w", e.key.Digest, e.size, err)
	}
	s.mu.Lock()
	e.reserved = true
	s.mu.Unlock()
	return nil
}

// makeSpace removes blobs and models until there is space for the blobs in sizes. If that is
// impossible, it removes nothing. s.spaceLock is held.
func (s *Store) makeSpace(ctx context.Context, sizes map[Key]int64) error {
	lacking, err := s.missingAfterRemovals(sizes, nil)
	if err != nil {
		return err
	}
	if lacking > 0 {
		return fmt.Errorf("%d bytes are missing to keep the limits: %w", lacking, ErrNoSpace)
	}
	missing, err := s.missingNow(sizes)
	if err != nil {
		return err
	}
	return s.removeUntilFree(ctx, missing, &Freed{})
}

// reservation is the space that ReserveSpace has reserved.
type reservation struct {
	manifest digest.Digest
	sizes    map[Key]int64
}

// ReserveSpace reserves space for all layers of a model before anything is written. It removes
// other blobs and models if necessary. Until release is called, the space stays reserved, and the
// layers are not removed. If there is too little space, the error is ErrNoSpace, and nothing was
// removed.
func (s *Store) ReserveSpace(ctx context.Context, manifest digest.Digest, layers []Spec) (release func(), err error) {
	if err := s.spaceLock.acquire(ctx); err != nil {
		return nil, err
	}
	defer s.spaceLock.release()
	r := &reservation{manifest, sizesOf(layers)}
	s.mu.Lock()
	s.reservations[r] = true // before makeSpace, which may remove a model that shares a layer
	s.mu.Unlock()
	release = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.reservations, r)
	}
	if s.hasAllBlobs(r.sizes) {
		return release, nil
	}
	if err := s.makeSpace(ctx, r.sizes); err != nil {
		release()
		return nil, fmt.Errorf("model %s: %w", manifest, err)
	}
	return release, nil
}

// MissingSpace returns how many bytes are missing to store the layers and `extra` more bytes, assuming that all
// unneeded models and blobs are removed. It also counts the models in `spare` as removed, even if they are pinned or in
// use. The result is 0 or negative if there is enough space. It is 0 if the store has all of the layers.
func (s *Store) MissingSpace(layers []Spec, extra int64, spare []digest.Digest) (int64, error) {
	sizes := sizesOf(layers)
	if len(layers) > 0 && s.hasAllBlobs(sizes) {
		return 0, nil
	}
	missing, err := s.missingAfterRemovals(sizes, spare)
	return missing + extra, err
}

// HasBlobs reports whether all of the layers are in the store and complete.
func (s *Store) HasBlobs(layers []Spec) bool { return s.hasAllBlobs(sizesOf(layers)) }

func sizesOf(layers []Spec) map[Key]int64 {
	sizes := map[Key]int64{}
	for _, l := range layers {
		sizes[l.Key()] = l.Size
	}
	return sizes
}

// hasAllBlobs reports whether all of these blobs are in the store and complete.
func (s *Store) hasAllBlobs(sizes map[Key]int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range sizes {
		e := s.blobs[key]
		if e == nil || e.blob == nil && !e.complete || e.blob != nil && !e.blob.Complete() {
			return false
		}
	}
	return true
}

// missingAfterRemovals is MissingSpace with the sizes of the layers.
func (s *Store) missingAfterRemovals(sizes map[Key]int64, spare []digest.Digest) (int64, error) {
	return s.countMissingSpace(sizes, true, spare)
}

// missingNow returns how many bytes are missing to store the blobs in `more`, if nothing is
// removed.
func (s *Store) missingNow(more map[Key]int64) (int64, error) {
	return s.countMissingSpace(more, false, nil)
}

// countMissingSpace returns how many bytes are missing for Config.Quota and Config.KeepFree to
// hold, once these blobs are complete: those in use, those of reserved models, and those in `more`.
// If `afterRemovals` is true, everything that nobody needs counts as removed, and so do the models
// in `spare`.
//
// Example with a quota of 100 GB: the store has a pinned model of 60 GB and a model of 30 GB that nobody needs, and
// `more` has a blob of 50 GB. Then 40 GB are missing now, and 10 GB after removals.
func (s *Store) countMissingSpace(more map[Key]int64, afterRemovals bool, spare []digest.Digest) (int64, error) {
	c, err := s.countSpace(more, afterRemovals, spare)
	if err != nil {
		return 0, err
	}
	return s.cfg.missingBytes(c.free, c.coming, c.charged), nil
}

// spaceCount has the arguments of missingBytes.
type spaceCount struct{ free, coming, charged int64 }

// countSpace does the counting for countMissingSpace.
func (s *Store) countSpace(more map[Key]int64, afterRemovals bool, spare []digest.Digest) (spaceCount, error) {
	free, err := disk.Free(s.cfg.Dir)
	if err != nil {
		return spaceCount{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	isSpare := func(d digest.Digest) bool { return slices.Contains(spare, d) }
	stays := func(d digest.Digest) bool { return !afterRemovals || s.isPinned(d) && !isSpare(d) }
	needed, given := s.neededBlobs(stays), s.neededBlobs(isSpare)
	whole := map[Key]int64{}
	maps.Copy(whole, more)
	for r := range s.reservations {
		if stays(r.manifest) {
			maps.Copy(whole, r.sizes)
		}
	}
	var charged, coming int64 // counted for the quota; still to be written
	for key, e := range s.blobs {
		_, comes := whole[key]
		delete(whole, key)
		switch {
		case e.twin != nil && s.blobs[e.twin.key] == e.twin: // the layer counts
		case !comes && e.isShared(): // removing it would free nothing
		case !comes && afterRemovals && !needed[key] && (given[key] || s.isIdle(e)) && len(s.pins[key.Digest]) == 0:
			free += e.heldBytes()
		case comes || e.reserved:
			charged += e.size
			coming += max(0, e.size-e.heldBytes())
		default:
			charged += e.heldBytes()
		}
	}
	for _, size := range whole {
		charged += size
		coming += size
	}
	for scratch := range s.scratches {
		charged += scratch.size
		coming += max(0, scratch.size-scratch.written.Load())
	}
	for d, r := range s.models {
		if stays(d) {
			charged += r.UnpackedBytes
		} else {
			free += r.UnpackedBytes
		}
	}
	return spaceCount{free, coming + s.outside.Load(), charged}, nil
}

// missingBytes returns how many bytes are missing for both limits to hold. `free` is the free space
// of the file system, `coming` is what will still be written, and `charged` is what counts for the
// quota.
//
// Example: KeepFree is 10 GB, 25 GB are free, and 20 GB will still be written. Then 5 GB are
// missing. If Quota is also 100 GB, and 130 GB count for it, 30 GB are missing.
func (c Config) missingBytes(free, coming, charged int64) int64 {
	missing := c.KeepFree + coming - free
	if c.Quota > 0 {
		missing = max(missing, charged-c.Quota)
	}
	return missing
}

// FreeSpace returns how many bytes can be written to the store's file system within the limits.
func (s *Store) FreeSpace() (int64, error) {
	room, err := s.Headroom()
	return max(0, room), err
}

// Headroom is FreeSpace, but negative if the store is over its limits by so many bytes.
func (s *Store) Headroom() (int64, error) {
	missing, err := s.missingNow(nil)
	return -missing, err
}

// StoredBytes returns how many bytes of blobs and unpacked files the store holds.
func (s *Store) StoredBytes() (sum int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.blobs {
		if e.twin == nil || s.blobs[e.twin.key] != e.twin { // otherwise the layer counts
			sum += e.heldBytes()
		}
	}
	for _, r := range s.models {
		sum += r.UnpackedBytes
	}
	return sum
}

// Capacity returns the size of the store's file system, and how much of it is free, in bytes.
func (s *Store) Capacity() (size, free int64, err error) { return disk.Capacity(s.cfg.Dir) }

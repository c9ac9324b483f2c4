package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"
)

// Freed is what was removed.
type Freed struct {
	Models []digest.Digest
	Blobs  []Key
	Bytes  int64 // disk space of Blobs
}

// EnforceLimits removes models and blobs until Config.Quota and Config.KeepFree hold, the least
// recently used ones first. It removes only models that are not pinned, and blobs that are not in
// use, not pinned, and in no model. The error is ErrNoSpace if that is not enough.
func (s *Store) EnforceLimits(ctx context.Context) (Freed, error) {
	var freed Freed
	if err := s.spaceLock.acquire(ctx); err != nil {
		return freed, err
	}
	defer s.spaceLock.release()
	missing, err := s.missingNow(nil)
	if err == nil {
		err = s.removeUntilFree(ctx, missing, &freed)
	}
	return freed, err
}

// removeUntilFree removes models and blobs until `missing` more bytes are free. It adds up their
// sizes instead of asking the file system, because some file systems free the space later.
func (s *Store) removeUntilFree(ctx context.Context, missing int64, freed *Freed) error {
	for missing > freed.Bytes {
		v, ok := s.oldestRemovable()
		if !ok {
			return fmt.Errorf("%d bytes over the limit: %w", missing-freed.Bytes, ErrNoSpace)
		}
		if err := s.removeItem(ctx, v, freed); err != nil {
			return err
		}
	}
	return nil
}

// RemoveOrphans removes blobs that are in no model, are not pinned, and were not used after
// `since`. These are layers that a container runtime has pulled, and abandoned downloads. It does
// not remove the blobs in keep.
func (s *Store) RemoveOrphans(ctx context.Context, since time.Time, keep map[Key]bool) (Freed, error) {
	var freed Freed
	if err := s.spaceLock.acquire(ctx); err != nil {
		return freed, err
	}
	defer s.spaceLock.release()
	s.mu.Lock()
	needed := s.neededBlobs(nil)
	var orphans []*blobEntry
	for _, e := range s.blobs {
		if s.isIdle(e) && !needed[e.key] && !keep[e.key] && e.lastUsed.Before(since) {
			orphans = append(orphans, e)
		}
	}
	s.mu.Unlock()
	for _, e := range orphans {
		if err := s.removeItem(ctx, removable{blob: e}, &freed); err != nil {
			return freed, err
		}
	}
	return freed, nil
}

// removable is a model or blob that may be removed.
type removable struct {
	model *modelRecord
	blob  *blobEntry // set if model is nil
	used  time.Time
}

// oldestRemovable returns the least recently used model or blob that may be removed and whose
// removal frees space.
func (s *Store) oldestRemovable() (removable, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var oldest removable
	found := false
	consider := func(v removable) {
		if !found || v.used.Before(oldest.used) {
			oldest, found = v, true
		}
	}
	needed := s.neededBlobs(nil)
	pinned := s.neededBlobs(s.isPinned)
	for _, e := range s.blobs {
		if s.isIdle(e) && !needed[e.key] && !e.isShared() {
			consider(removable{blob: e, used: e.lastUsed})
		}
	}
	for d, r := range s.models {
		if s.isPinned(d) {
			continue
		}
		for _, key := range r.Layers {
			if e := s.blobs[key]; e != nil && !pinned[key] && s.isIdle(e) {
				consider(removable{model: r, used: r.lastUsed}) // otherwise removing the model would free no space
				break
			}
		}
	}
	return oldest, found
}

func (s *Store) isPinned(manifest digest.Digest) bool { return len(s.pins[manifest]) > 0 }

// isIdle reports whether nobody uses or pins a blob. s.mu is held.
func (s *Store) isIdle(e *blobEntry) bool {
	return e.onDisk && e.users == 0 && e.blob == nil && len(s.pins[e.key.Digest]) == 0
}

// removeItem removes v and adds it to freed. It does nothing if v has come into use since it was chosen. s.spaceLock is
// held.
func (s *Store) removeItem(ctx context.Context, v removable, freed *Freed) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	had := map[Key]int64{}
	s.mu.Lock()
	if v.model == nil {
		had[v.blob.key] = v.blob.heldBytes()
		if v.blob.isShared() {
			had[v.blob.key] = 0
		}
	} else {
		for _, key := range v.model.Layers {
			if e := s.blobs[key]; e != nil {
				had[key] = e.heldBytes()
			}
		}
	}
	s.mu.Unlock()
	var err error
	if v.model == nil {
		err = s.removeBlob(v.blob)
	} else if err = s.RemoveModel(v.model.Digest); err == nil {
		freed.Models = append(freed.Models, v.model.Digest)
		freed.Bytes += v.model.UnpackedBytes
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, bytes := range had {
		if s.blobs[key] == nil {
			freed.Blobs = append(freed.Blobs, key)
			freed.Bytes += bytes
			if v.model == nil {
				s.log.InfoContext(ctx, "blob removed", slog.String("digest", key.Digest.String()), slog.Int64("bytes", bytes))
			}
		}
	}
	if errors.Is(err, ErrInUse) || errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

package store

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
)

// RemoveModel makes a model unavailable and removes the blobs that no other model needs. A blob
// that is in use is removed when its last user closes it. The error is ErrNotFound if there is no
// such model, and ErrInUse if it is pinned.
func (s *Store) RemoveModel(manifest digest.Digest) error {
	s.modelsLock.Lock()
	s.mu.Lock()
	r, pinned := s.models[manifest], s.isPinned(manifest)
	s.mu.Unlock()
	var err error
	if pinned {
		err = fmt.Errorf("model %s: %w", manifest, ErrInUse)
	} else {
		err = s.makeUnavailableLocked(manifest)
	}
	s.modelsLock.Unlock()
	if err != nil {
		return err
	}
	s.log.Info("model removed", "digest", manifest, "model", r.Name)
	return s.removeUnneeded(r.Layers)
}

// removeUnneeded removes each of the given blobs that is not pinned and that no model needs.
func (s *Store) removeUnneeded(keys []Key) error {
	var errs []error
	s.mu.Lock()
	needed := s.neededBlobs(nil)
	var idle []*blobEntry
	for _, key := range keys {
		e := s.blobs[key]
		if e == nil || needed[key] || len(s.pins[key.Digest]) > 0 {
			continue
		}
		e.removeWhenClosed = true
		if e.users == 0 && e.blob == nil {
			idle = append(idle, e)
		}
	}
	s.mu.Unlock()
	for _, e := range idle {
		if err := s.removeBlob(e); err != nil && !errors.Is(err, ErrInUse) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// neededBlobs returns the blobs of the models for which `pick` returns true, or of all models if
// `pick` is nil. It includes models for which space is reserved. s.mu is held.
func (s *Store) neededBlobs(pick func(digest.Digest) bool) map[Key]bool {
	keys := map[Key]bool{}
	for d, r := range s.models {
		if pick == nil || pick(d) {
			for _, key := range r.Layers {
				keys[key] = true
			}
		}
	}
	for r := range s.reservations {
		if pick == nil || pick(r.manifest) {
			for key := range r.sizes {
				keys[key] = true
			}
		}
	}
	return keys
}

// RemoveBlob removes a blob. The error is ErrNotFound, or ErrInUse if the blob is open or a model
// needs it.
func (s *Store) RemoveBlob(key Key) error {
	s.mu.Lock()
	e := s.blobs[key]
	needed := s.neededBlobs(nil)[key]
	s.mu.Unlock()
	switch {
	case e == nil:
		return fmt.Errorf("blob %s: %w", key, ErrNotFound)
	case needed:
		return fmt.Errorf("blob %s: %w: a model needs it", key, ErrInUse)
	}
	return s.removeBlob(e)
}

// removeBlob removes a closed blob.
func (s *Store) removeBlob(e *blobEntry) error {
	s.mu.Lock()
	if e.users > 0 || e.blob != nil || s.blobs[e.key] != e || s.neededBlobs(nil)[e.key] {
		s.mu.Unlock()
		return fmt.Errorf("blob %s: %w", e.key, ErrInUse)
	}
	// This happens while s.mu is held, so that nobody opens the blob in between. Whoever creates it
	// afterwards gets a new folder.
	gone, err := moveToTrash(s.blobsDir, e.key.dir())
	if err = ignoreMissing(err); err == nil {
		delete(s.blobs, e.key)
		if b := s.closing[e.key]; b != nil {
			b.retired.Store(true)
		}
		s.openFiles.closeBelow(filepath.Join(s.blobsDir, e.key.dir()))
	}
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("blob %s: remove: %w", e.key, err)
	}
	return disk.RemoveTree(gone)
}

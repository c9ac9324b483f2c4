package store

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/retry"
)

// pinsFile has the pins as JSON.
const pinsFile = "pins.json"

// Mounted is the owner of the pins of mounted models. The folder of such a model exists until
// Unpin, even if the model is made unavailable. Otherwise, the files would disappear from the Pod
// that has mounted it.
const Mounted = "in use"

// Pin protects a model or blob from removal until Unpin. owner says who needs it. d is the digest
// of the model's manifest or of the blob, which need not exist yet. If there are many pins, only
// those of Mounted are saved before Pin returns. Other owners pin again after a restart.
func (s *Store) Pin(d digest.Digest, owner string) error {
	if err := digests.Check(d); err != nil {
		return err
	}
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	s.mu.Lock()
	before := s.pins[d][owner]
	if s.pins[d] == nil {
		s.pins[d] = map[string]bool{}
	}
	s.pins[d][owner] = true
	s.mu.Unlock()
	if before && !s.pinsUnsaved {
		return nil
	}
	return s.pinsChanged(owner)
}

// Unpin removes a pin, and counts as a use of the model. It does nothing if there is no such pin.
// If the model has lost its record while it was mounted, its folder is removed now.
func (s *Store) Unpin(d digest.Digest, owner string) error {
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	s.mu.Lock()
	if !s.pins[d][owner] {
		s.mu.Unlock()
		return nil
	}
	delete(s.pins[d], owner)
	if len(s.pins[d]) == 0 {
		delete(s.pins, d)
	}
	now := time.Now()
	r := s.models[d]
	if r != nil {
		r.lastUsed = now
	}
	s.mu.Unlock()
	if r != nil {
		if err := setLastUsed(filepath.Join(s.recordsDir, recordName(d)), now); err != nil {
			return err
		}
	} else if owner == Mounted {
		if err := s.removeModelDir(d); err != nil {
			return err
		}
	}
	return s.pinsChanged(owner)
}

// isMounted reports whether a Pod has the model mounted.
func (s *Store) isMounted(d digest.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pins[d][Mounted]
}

// Pins returns what each owner has pinned, in any order.
func (s *Store) Pins() map[string][]digest.Digest {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string][]digest.Digest{}
	for d, owners := range s.pins {
		for owner := range owners {
			all[owner] = append(all[owner], d)
		}
	}
	return all
}

// A file of more than smallPinsFile bytes is saved once in pinsPause, not for each change.
// Otherwise, a new mirror with 2,000 models would write 6 GB.
const smallPinsFile, pinsPause = 4096, time.Second

// pinsChanged saves the pins, now or soon. After a failure, callers get the error of a new attempt.
// s.modelsLock is held.
func (s *Store) pinsChanged(owner string) error {
	if s.pinsSize <= smallPinsFile || owner == Mounted || s.pinsUnsaved {
		return s.savePins()
	}
	s.pinsPostponed = true
	concurrent.Wake(s.pinsDue)
	return nil
}

// savePostponedPins runs until ctx ends, and then saves a last time.
func (s *Store) savePostponedPins(ctx context.Context) {
	for last := false; !last; {
		awaitWakeup(ctx, s.pinsDue, false)
		last = retry.Sleep(ctx, pinsPause) != nil
		s.modelsLock.Lock()
		if s.pinsPostponed {
			if err := s.savePins(); err != nil {
				s.log.Warn("cannot save the list of pins", slog.Any("error", err))
			}
		}
		s.modelsLock.Unlock()
	}
}

// savePins writes pinsFile. s.modelsLock is held.
func (s *Store) savePins() error {
	s.mu.Lock()
	saved := make(map[digest.Digest][]string, len(s.pins))
	for d, owners := range s.pins {
		saved[d] = slices.Sorted(maps.Keys(owners))
	}
	s.mu.Unlock()
	raw, err := json.Marshal(saved)
	if err == nil {
		err = s.WriteFile(filepath.Join(s.cfg.Dir, pinsFile), raw, 0o644)
	}
	s.pinsUnsaved, s.pinsPostponed = err != nil, err != nil
	s.pinsSize = len(raw)
	return err
}

func (s *Store) readPins() error {
	raw, err := os.ReadFile(filepath.Join(s.cfg.Dir, pinsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	saved, err := parsePins(raw)
	if err != nil {
		// Pin all models. Otherwise a model could be removed while a Pod has it mounted. The peer removes the pins that
		// are not needed.
		s.log.Warn("the list of pins is damaged: all models on the disk count as mounted", slog.String("file", pinsFile), slog.Any("error", err))
		return s.pinAllModels()
	}
	for d, owners := range saved {
		s.pins[d] = map[string]bool{}
		for _, owner := range owners {
			s.pins[d][owner] = true
		}
	}
	return nil
}

func parsePins(raw []byte) (map[digest.Digest][]string, error) {
	if !utf8.Valid(raw) { // json.Unmarshal would silently replace such bytes
		return nil, errors.New("it is not valid UTF-8")
	}
	var saved map[digest.Digest][]string
	if err := json.Unmarshal(raw, &saved); err != nil {
		return nil, err
	}
	for d := range saved {
		if err := digests.Check(d); err != nil {
			return nil, err
		}
	}
	return saved, nil
}

// pinAllModels pins all models on the disk as mounted ones.
func (s *Store) pinAllModels() error {
	entries, err := os.ReadDir(s.modelsDir)
	for _, found := range entries {
		if d := digest.NewDigestFromEncoded(digest.SHA256, found.Name()); digests.Check(d) == nil {
			s.pins[d] = map[string]bool{Mounted: true}
		}
	}
	return err
}

package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/digests"
)

// modelRecord describes an available model, in records/<manifest sha256>.json. The modification
// time of this file is when the model was last used.
type modelRecord struct {
	Version int           `json:"version"`
	Digest  digest.Digest `json:"digest"`
	Name    string        `json:"name,omitempty"`
	Layers  []Key         `json:"layers"`
	// Unpacked says that the files were unpacked by UnpackedModel.Unpack. UnpackedBytes is the disk space that they
	// take in addition to the layers. Stamp and Sum come from the surveyResult of the files.
	Unpacked      bool   `json:"built,omitempty"`
	UnpackedBytes int64  `json:"extra,omitempty"`
	Stamp         string `json:"stamp,omitempty"`
	Sum           string `json:"sum,omitempty"`

	lastUsed time.Time
	unsynced bool    // the unpacked files may be only in memory
	files    listing // nil for an unpacked model with more than maxListed files
}

// These stamps match no files. So every release drops such an unpacked model when it opens the store.
const (
	stampOfDamage    = "changed"   // files have wrong bytes
	stampOfLostWrite = "unwritten" // see lostwrites.go
	stampOfUnsynced  = "unsynced"  // only in the record's file
)

// recordOf returns a copy of a model's record.
func (s *Store) recordOf(manifest digest.Digest) (r modelRecord, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.models[manifest]; known != nil {
		return *known, true
	}
	return r, false
}

// saveRecord does not wait for the disk. A record counts after a restart only if its layers are synced.
// s.modelsLock is held.
func (s *Store) saveRecord(r *modelRecord) error {
	r.lastUsed = time.Now()
	if err := s.writeRecord(r); err != nil {
		return err
	}
	s.mu.Lock()
	s.models[r.Digest] = r
	s.mu.Unlock()
	s.syncer.add(modelJob{s, r.Digest}, true)
	return nil
}

func (s *Store) writeRecord(r *modelRecord) error {
	saved, at := *r, filepath.Join(s.recordsDir, recordName(r.Digest))
	if r.unsynced {
		saved.Stamp = stampOfUnsynced
	}
	raw, err := json.Marshal(saved)
	if err == nil {
		err = disk.WriteFileInMemory(at, raw, 0o644)
	}
	if err != nil {
		return err
	}
	return setLastUsed(at, r.lastUsed)
}

func (s *Store) dropRecord(d digest.Digest) error {
	s.mu.Lock()
	delete(s.models, d)
	s.mu.Unlock()
	err := os.Remove(filepath.Join(s.recordsDir, recordName(d)))
	return disk.IgnoreMissing(err)
}

func recordName(d digest.Digest) string { return d.Encoded() + ".json" }

// scanRecords reads the records. It deletes the record of a model whose folder is gone, or whose
// layers are missing, incomplete, or changed since they were synced. Such a model is unavailable
// until its layers are verified.
func (s *Store) scanRecords(ctx context.Context) error {
	entries, err := os.ReadDir(s.recordsDir)
	if err != nil {
		return err
	}
	for _, found := range entries {
		at := filepath.Join(s.recordsDir, found.Name())
		r, err := s.readRecord(ctx, at)
		if ctx.Err() != nil {
			return ctx.Err() // the check was interrupted, so err says nothing about the model
		}
		if mustKeep(err) {
			return err
		}
		if err != nil {
			s.log.WarnContext(ctx, "a model is not available any more", slog.String("record", found.Name()), slog.Any("error", err))
			if err := os.Remove(at); err != nil {
				return err
			}
			continue
		}
		s.models[r.Digest] = r
	}
	return nil
}

func (s *Store) readRecord(ctx context.Context, at string) (*modelRecord, error) {
	raw, err := os.ReadFile(at)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(at)
	if err != nil {
		return nil, err
	}
	r := modelRecord{lastUsed: info.ModTime()}
	if err := parseVersioned(raw, &r, &r.Version); err != nil {
		return nil, fmt.Errorf("%s: %w", at, err)
	}
	if err := digests.Check(r.Digest); err != nil {
		return nil, err
	}
	if recordName(r.Digest) != filepath.Base(at) {
		return nil, fmt.Errorf("describes model %s", r.Digest)
	}
	if _, err := os.Stat(s.ModelDir(r.Digest)); err != nil {
		return nil, err
	}
	for _, key := range r.Layers {
		switch e := s.blobs[key]; {
		case e == nil:
			return nil, fmt.Errorf("blob %s: %w", key, ErrNotFound)
		case !e.complete:
			return nil, fmt.Errorf("blob %s changed on the disk: %w", key, ErrIncomplete)
		}
	}
	if r.Unpacked {
		r.files, err = s.listUnpacked(ctx, &r)
	} else {
		r.files, err = s.listBlobs(r.Layers)
	}
	return &r, err
}

// listUnpacked returns the listing of an unpacked model whose files have not changed.
func (s *Store) listUnpacked(ctx context.Context, r *modelRecord) (listing, error) {
	now, err := s.surveyFiles(ctx, s.ModelDir(r.Digest), r.Layers, nil)
	if r.Stamp == "" && r.Sum == "" { // an earlier version of Shoal wrote neither: accept the files as they are
		r.Stamp = now.stamp
	}
	if err == nil && now.stamp != r.Stamp {
		err = errors.New("its files changed on the disk")
	}
	return now.files, err
}

// listBlobs is listLayers for closed blobs.
func (s *Store) listBlobs(keys []Key) (listing, error) {
	var layers []model.Layer
	for _, key := range keys {
		spec, err := readSpec(filepath.Join(s.blobsDir, key.dir()))
		if err != nil {
			return nil, err
		}
		if spec.Layer == nil {
			return nil, fmt.Errorf("blob %s has no file table", key)
		}
		layers = append(layers, *spec.Layer)
	}
	return s.listLayers(layers)
}

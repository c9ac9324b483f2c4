package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/shoal-project/shoal/internal/disk"
)

// Rescope is called after Open to convert a store of an earlier version, in which raw blobs had no
// scope. scope returns the new scope for a blob of size bytes. The models of these blobs stay
// available. If Rescope is interrupted, the next call continues.
func (s *Store) Rescope(scope func(size int64) string) error {
	if err := s.syncToEnd(); err != nil { // it copies state files
		return err
	}
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	moved := map[Key]Key{}
	s.mu.Lock()
	for key, e := range s.blobs {
		if key.Root.IsZero() && key.Scope == "" && e.users == 0 {
			to := key
			to.Scope = scope(e.size)
			moved[key] = to
		}
	}
	s.mu.Unlock()
	if len(moved) == 0 {
		return nil
	}
	for from, to := range moved {
		err := s.copyBlobFolder(from, to)
		if err == nil {
			err = s.rescanBlob(to)
		}
		if err != nil {
			return err
		}
	}
	if err := disk.SyncDir(s.blobsDir); err != nil {
		return err
	}
	if err := s.rescopeRecords(moved); err != nil {
		return err
	}
	for from, to := range moved { // until now, the blob could be found under both keys
		s.mu.Lock()
		e := s.blobs[from]
		s.mu.Unlock()
		err := s.removeBlob(e)
		if err == nil {
			err = s.rescanBlob(to) // its file has one link less now
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rescanBlob reads a closed blob from the disk again.
func (s *Store) rescanBlob(key Key) error {
	e, err := s.scanBlob(filepath.Join(s.blobsDir, key.dir()))
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.blobs[key] = e
	s.mu.Unlock()
	return nil
}

// copyBlobFolder creates a folder for the key `to`, with links to the files of `from`. It does
// nothing if the folder exists.
func (s *Store) copyBlobFolder(from, to Key) error {
	old, at := filepath.Join(s.blobsDir, from.dir()), filepath.Join(s.blobsDir, to.dir())
	if exists(at) {
		return nil
	}
	spec, err := readSpec(old)
	if err != nil {
		return err
	}
	used, err := os.Stat(filepath.Join(old, specFile))
	if err != nil {
		return err
	}
	spec.Scope = to.Scope
	raw, err := spec.encode()
	if err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(s.blobsDir, trashPrefix)
	if err != nil {
		return err
	}
	for _, name := range []string{"data", stateFile, sharedFile} {
		if linked := os.Link(filepath.Join(old, name), filepath.Join(tmp, name)); !errors.Is(linked, fs.ErrNotExist) {
			err = errors.Join(err, linked)
		}
	}
	if err == nil {
		err = disk.WriteFile(filepath.Join(tmp, specFile), raw, 0o644)
	}
	if err == nil {
		err = setLastUsed(filepath.Join(tmp, specFile), used.ModTime())
	}
	if err == nil {
		err = os.Rename(tmp, at)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(tmp))
	}
	return nil
}

// rescopeRecords replaces the keys of the moved blobs in the records of models. s.modelsLock is
// held.
func (s *Store) rescopeRecords(moved map[Key]Key) error {
	s.mu.Lock()
	var changed []*modelRecord
	for _, r := range s.models {
		layers := slices.Clone(r.Layers)
		for i, key := range layers {
			if to, ok := moved[key]; ok {
				layers[i] = to
			}
		}
		if !slices.Equal(layers, r.Layers) {
			other := *r
			other.Layers = layers
			changed = append(changed, &other)
		}
	}
	s.mu.Unlock()
	for _, r := range changed {
		if err := s.saveRecord(r); err != nil {
			return err
		}
		if err := syncPaths(filepath.Join(s.recordsDir, recordName(r.Digest)), s.recordsDir); err != nil {
			return err
		}
	}
	return nil
}

package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/digests"
)

// Model is a model image whose files MakeAvailable makes visible.
type Model struct {
	// Name is the name under which people find the model: models/by-name/<Name, escaped> is a link
	// to its folder. If Name is empty, there is no link.
	Name string
	// Digest is the digest of the image manifest.
	Digest digest.Digest
	// Layers are the layers of the image. Their blobs were created with the same Spec.Layer.
	Layers []model.Layer
}

func (m Model) validate() error {
	if err := digests.Check(m.Digest); err != nil {
		return err
	}
	if len(escapeName(m.Name)) > 255 {
		return fmt.Errorf("model %s: its name is too long; at most 255 bytes when escaped", m.Digest)
	}
	var paths []string
	for _, l := range m.Layers {
		if err := l.Validate(); err != nil {
			return fmt.Errorf("model %s: %w", m.Digest, err)
		}
		for _, file := range l.Files {
			paths = append(paths, file.Path)
		}
	}
	if err := model.CheckPaths(paths); err != nil {
		return fmt.Errorf("model %s: %w", m.Digest, err)
	}
	return nil
}

// ModelDir returns the folder of a model, which exists only while the model is available.
func (s *Store) ModelDir(manifest digest.Digest) string {
	return filepath.Join(s.modelsDir, manifest.Encoded())
}

// MakeAvailable makes all files of a model visible at once, by renaming their folder. It returns the folder
// without waiting for the disk, except with Config.SyncFirst. If the model is available already, only its name and
// outdated links are updated.
//
// All pieces of the layers must be there. Each piece was verified when it arrived. The sha256 of
// the whole layers may still be unknown. If it turns out to be wrong, the caller makes the model
// unavailable.
//
// The error is ErrNotFound or ErrIncomplete if a layer or a piece is missing, a *CorruptError if
// the digest of a layer is known to be wrong, or a *model.SkeletonError if the file table is wrong.
func (s *Store) MakeAvailable(ctx context.Context, m Model) (_ string, err error) {
	if err := m.validate(); err != nil {
		return "", err
	}
	r := &modelRecord{Version: formatVersion, Digest: m.Digest, Name: m.Name}
	blobs := make([]*Blob, 0, len(m.Layers))
	defer func() {
		for _, b := range blobs {
			err = errors.Join(err, b.Close())
		}
	}()
	for _, l := range m.Layers {
		b, err := s.OpenBlob(ctx, LayerKey(l))
		if err != nil {
			return "", fmt.Errorf("model %s: %w", m.Digest, err)
		}
		blobs = append(blobs, b)
		if err := b.checkAvailable(ctx); err != nil {
			return "", fmt.Errorf("model %s: %w", m.Digest, err)
		}
		r.Layers = append(r.Layers, b.key)
	}
	end, err := s.busyModels.Lock(ctx, m.Digest)
	if err != nil {
		return "", err
	}
	defer end()
	dir := s.ModelDir(m.Digest)
	r.files, err = s.listLayers(m.Layers)
	if err == nil {
		err = s.updateLinks(ctx, dir, r, m.Layers)
	}
	if err == nil {
		err = s.checkCaches(ctx, m.Digest, true)
	}
	if err == nil {
		err = s.SetName(m.Name, m.Digest)
	}
	if err != nil {
		return "", fmt.Errorf("model %s: make it available: %w", m.Digest, err)
	}
	return dir, nil
}

// checkUsable checks that a layer is complete, that its headers are right, and that its sha256 is not known to be wrong.
func (b *Blob) checkUsable(ctx context.Context) error {
	b.mu.RLock()
	missing, digestWrong, hashState := b.missing, b.digestWrong, b.hashState
	b.mu.RUnlock()
	if missing > 0 {
		return fmt.Errorf("blob %s: %d of %d pieces missing: %w", b.key.Digest, missing, b.pieces, ErrIncomplete)
	}
	if digestWrong {
		sha, err := restoreHash(hashState)
		if err != nil {
			return err
		}
		return b.corruptError(sha.Sum(nil))
	}
	return b.checkSkeleton(ctx)
}

// checkAvailable checks that a layer can be part of an available model.
func (b *Blob) checkAvailable(ctx context.Context) error {
	if err := b.checkUsable(ctx); err != nil {
		return err
	}
	b.markVisible()
	if err := errors.Join(b.fillCutFiles(ctx), b.setModes()); err != nil {
		return err
	}
	return b.syncForModel()
}

// syncForModel waits for the disk only with Config.SyncFirst, or if the disk has lost writes.
func (b *Blob) syncForModel() error {
	if b.store.cfg.SyncFirst || b.store.isDiskDistrusted() {
		return b.Sync()
	}
	b.syncSoon()
	return nil
}

// setModes gives the files of a layer mode 0444 or 0555.
func (b *Blob) setModes() error {
	for i, m := range b.layer.Files {
		at := b.filePath(i + 1)
		info, err := os.Lstat(at)
		if err == nil && info.Mode().IsRegular() && info.Mode() != m.Mode() {
			err = os.Chmod(at, m.Mode())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// updateLinks makes sure that the model's folder has links to the current files of the blobs, and nothing else.
func (s *Store) updateLinks(ctx context.Context, dir string, r *modelRecord, layers []model.Layer) error {
	s.mu.Lock()
	known := s.models[r.Digest]
	s.mu.Unlock()
	if known != nil && slices.Equal(known.Layers, r.Layers) && r.files.compare(ctx, dir) == nil {
		s.setListing(r.Digest, r.files)
		return nil
	}
	if err := s.makeFolders(); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(s.modelsDir, trashPrefix)
	if err != nil {
		return err
	}
	err = s.linkFiles(ctx, tmp, layers)
	if err == nil {
		err = s.installModelDir(tmp, dir, r)
	}
	return errors.Join(err, disk.RemoveTree(tmp))
}

// installModelDir gives the model's folder the content of tmp. A mounted folder is repaired in place, because Pods would
// not see a new one. The caller removes what is left of tmp.
func (s *Store) installModelDir(tmp, dir string, r *modelRecord) error {
	if s.cfg.SyncFirst {
		if err := s.syncNewFolder(tmp, r.Unpacked); err != nil {
			return err
		}
		r.unsynced = false
	}
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	if !s.isMounted(r.Digest) || !isFolder(dir) {
		return s.replaceModelDir(tmp, dir, r)
	}
	if err := repairFolder(tmp, dir); err != nil {
		return err
	}
	return s.saveRecord(r)
}

// replaceModelDir makes the folder tmp the model's folder, with an atomic rename. The record is written first. If the
// process is killed in between, Open deletes the record. s.modelsLock is held.
func (s *Store) replaceModelDir(tmp, dir string, r *modelRecord) error {
	if err := s.removeModelDir(r.Digest); err != nil {
		return err
	}
	err := s.saveRecord(r)
	if err == nil {
		err = s.syncNow(filepath.Join(s.recordsDir, recordName(r.Digest)), s.recordsDir, s.cfg.Dir)
	}
	if err == nil {
		err = os.Rename(tmp, dir)
	}
	if err != nil {
		return errors.Join(err, s.dropRecord(r.Digest))
	}
	return s.syncNow(s.modelsDir)
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

func isFolder(name string) bool {
	info, err := os.Lstat(name)
	return err == nil && info.IsDir()
}

// linkFiles creates the links to all files of the model below tmp. Folders get mode
// 0555. os.Root makes sure that no path leads out of the store.
func (s *Store) linkFiles(ctx context.Context, tmp string, layers []model.Layer) error {
	root, err := os.OpenRoot(s.cfg.Dir)
	if err != nil {
		return err
	}
	defer root.Close()
	base, err := filepath.Rel(s.cfg.Dir, tmp)
	if err != nil {
		return err
	}
	dirs := []string{"."}
	seen := map[string]bool{".": true}
	for _, l := range layers {
		if err := ctx.Err(); err != nil {
			return err
		}
		from := filepath.Join("blobs", LayerKey(l).dir())
		for i, m := range l.Files {
			at := filepath.Join(base, filepath.FromSlash(m.Path))
			if err := root.MkdirAll(filepath.Dir(at), 0o755); err != nil {
				return err
			}
			for dir := path.Dir(m.Path); !seen[dir]; dir = path.Dir(dir) {
				seen[dir] = true
				dirs = append(dirs, dir)
			}
			if err := root.Link(filepath.Join(from, contentFile(i)), at); err != nil {
				return err
			}
		}
	}
	for _, dir := range dirs {
		dir = filepath.Join(tmp, filepath.FromSlash(dir))
		if err := os.Chmod(dir, 0o555); err != nil {
			return err
		}
	}
	return nil
}

// MakeUnavailable removes the folder of a model and forgets the model. Its blobs stay. If a Pod has
// the model mounted, only its names are removed. Its folder stays, so that it can be repaired in place. The error is
// ErrNotFound if there is no such model.
func (s *Store) MakeUnavailable(manifest digest.Digest) error {
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	return s.makeUnavailableLocked(manifest)
}

func (s *Store) makeUnavailableLocked(d digest.Digest) error {
	s.mu.Lock()
	r := s.models[d]
	s.mu.Unlock()
	if r == nil {
		return fmt.Errorf("model %s: %w", d, ErrNotFound)
	}
	if s.isMounted(d) {
		return s.removeNames(d)
	}
	if err := s.removeModelDir(d); err != nil {
		return fmt.Errorf("model %s: make it unavailable: %w", d, err)
	}
	return s.dropRecord(d)
}

// makeModelsUnavailable calls MakeUnavailable for every model that has this blob as a layer, and logs why.
func (s *Store) makeModelsUnavailable(key Key, why string) error {
	s.mu.Lock()
	var affected []digest.Digest
	for d, r := range s.models {
		if slices.Contains(r.Layers, key) {
			affected = append(affected, d)
		}
	}
	s.mu.Unlock()
	for _, d := range affected {
		s.log.Warn(why, "digest", d)
		if err := s.MakeUnavailable(d); err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}
	return nil
}

// removeModelDir removes the names of a model and its folder. The folder disappears atomically, through a rename.
func (s *Store) removeModelDir(d digest.Digest) error {
	if err := s.removeNames(d); err != nil {
		return err
	}
	gone, err := moveToTrash(s.modelsDir, d.Encoded())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return disk.RemoveTree(gone)
}

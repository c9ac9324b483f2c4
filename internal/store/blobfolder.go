package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
)

// The files in a blob's folder that describe it.
const (
	specFile   = "blob.json"
	hashesFile = "hashes"
	stateFile  = "state"
)

// makeBlobFolder creates the folder of a blob atomically, through a rename. loadBlob creates the files for the content.
func (s *Store) makeBlobFolder(e *blobEntry, spec Spec) error {
	if !spec.Root.IsZero() && spec.Hashes == nil {
		return errors.New("the store does not have it; give its hash layer")
	}
	if err := s.makeFolders(); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(s.blobsDir, trashPrefix)
	if err != nil {
		return err
	}
	if err := fillFolder(tmp, spec); err != nil {
		return errors.Join(err, os.RemoveAll(tmp))
	}
	if err := os.Rename(tmp, filepath.Join(s.blobsDir, e.key.dir())); err != nil {
		return errors.Join(err, os.RemoveAll(tmp))
	}
	s.mu.Lock()
	e.onDisk = true
	s.mu.Unlock()
	return nil
}

func fillFolder(dir string, spec Spec) error {
	if spec.Layer != nil {
		if err := os.Mkdir(filepath.Join(dir, "files"), 0o700); err != nil {
			return err
		}
	}
	if err := writeHashes(dir, spec); err != nil {
		return err
	}
	raw, err := spec.encode()
	if err != nil {
		return err
	}
	return disk.WriteFileInMemory(filepath.Join(dir, specFile), raw, 0o644)
}

func writeHashes(dir string, spec Spec) error {
	if spec.Root.IsZero() {
		return nil
	}
	wire, err := spec.Hashes.MarshalBinary()
	if err != nil {
		return err
	}
	return disk.WriteFileInMemory(filepath.Join(dir, hashesFile), wire, 0o644)
}

func readSpec(dir string) (Spec, error) {
	raw, err := os.ReadFile(filepath.Join(dir, specFile))
	if err != nil {
		return Spec{}, err
	}
	spec, err := parseSpec(raw)
	if err != nil {
		return Spec{}, fmt.Errorf("%s: %w", filepath.Join(dir, specFile), err)
	}
	if name := spec.Key().dir(); name != filepath.Base(dir) {
		return Spec{}, fmt.Errorf("%s: describes %s", filepath.Join(dir, specFile), name)
	}
	return spec, nil
}

// readHashes returns the hashes of the blob's pieces. If the file with the hash layer is damaged,
// it is written again from `brought`, which may be nil.
func readHashes(dir string, spec Spec, brought model.HashLayer) ([]model.Hash, error) {
	if spec.Root.IsZero() {
		return nil, nil
	}
	wire, err := os.ReadFile(filepath.Join(dir, hashesFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	hashes, err := model.ParseHashLayer(wire, spec.Root, spec.Size)
	if err != nil {
		if brought == nil {
			return nil, fmt.Errorf("its hashes are damaged: %w; give its hash layer", err)
		}
		spec.Hashes, hashes = brought, brought
		if err := writeHashes(dir, spec); err != nil {
			return nil, err
		}
	}
	return hashes.Pieces(spec.pieceLength(), spec.Size), nil
}

// loadBlob opens a blob from its folder. `brought` is the description that the caller has, or nil. If the description
// on the disk is damaged, `brought` replaces it.
func (s *Store) loadBlob(ctx context.Context, e *blobEntry, brought *Spec) (*Blob, error) {
	dir := filepath.Join(s.blobsDir, e.key.dir())
	spec, err := readSpec(dir)
	if err != nil && !mustKeep(err) { // the description is damaged, but the content may be right
		if brought == nil {
			return nil, fmt.Errorf("%w: its description is damaged: %w", ErrNotFound, err)
		}
		var raw []byte
		if raw, err = brought.encode(); err == nil {
			spec, err = *brought, disk.WriteFile(filepath.Join(dir, specFile), raw, 0o644)
		}
	}
	if err != nil {
		return nil, err
	}
	if brought != nil {
		spec.Hashes = brought.Hashes
	}
	hashes, err := readHashes(dir, spec, spec.Hashes)
	if err != nil {
		return nil, err
	}
	layout := layoutFor(spec)
	b := &Blob{
		store: s, entry: e, key: e.key, dir: dir, size: spec.Size,
		pieceLength: spec.pieceLength(), pieces: spec.countPieces(), hashes: hashes, layer: spec.Layer, layout: layout,
		dirty: make([]atomic.Bool, len(layout.files)), watches: make([]fileWatch, len(layout.files)),
		wakeup: make(chan struct{}, 1), hashLock: newMutex(), repairLock: newMutex(),
		marked: bitmap.New(spec.countPieces()), unwritten: bitmap.New(spec.countPieces()), missing: spec.countPieces(),
		unscrubbed: bitmap.New(spec.countPieces()),
		failed:     make(chan struct{}), digestRequested: make(chan struct{}),
	}
	if err := e.lost.remove(); err != nil {
		return nil, err
	}
	if _, err := os.Lstat(filepath.Join(dir, sharedFile)); err == nil {
		b.shared.Store(true)
	}
	if exists(filepath.Join(dir, stageFile)) || slices.ContainsFunc(layout.files, b.looksVisible) {
		b.markVisible() // this also drops what an interrupted repair has staged
	}
	saved := s.readState(b)
	if !layout.isUnchanged(dir, saved.Stamps) {
		const why = "files of a model changed on the disk: it is unavailable until they are verified"
		if err := s.makeModelsUnavailable(e.key, why); err != nil {
			return nil, err
		}
	}
	files, err := b.prepareFiles(saved)
	if err != nil {
		return nil, err
	}
	if err := b.recoverPieces(ctx, saved, files); err != nil {
		return nil, err
	}
	if !s.cfg.DigestsOnDemand || b.hashes == nil {
		b.RequestDigest()
	}
	for i := range b.pieces {
		if saved.Pieces.Has(i) && !b.Have(i) {
			b.noteDamage(i, func(file int) bool { return files[file] != fileUnchanged })
			_ = b.Sync() // the state file must not list the piece while it is written again; the syncer retries
			break
		}
	}
	return b, nil
}

// readState reads the state file. If it is missing or damaged, no piece counts as synced.
func (s *Store) readState(b *Blob) blobState {
	nothing := blobState{Pieces: bitmap.New(b.pieces), Stamps: make([]int64, len(b.layout.files))}
	raw, err := os.ReadFile(filepath.Join(b.dir, stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nothing
	}
	var saved blobState
	if err == nil {
		saved, err = parseState(raw, b.pieces, len(b.layout.files))
	}
	if err != nil {
		s.log.Warn("the state of a blob is damaged: its pieces are hashed again", slog.String("digest", b.key.Digest.String()), slog.Any("error", err))
		return nothing
	}
	return saved
}

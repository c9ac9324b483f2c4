package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/disk/format"
)

// scanAll reads the descriptions of all blobs and models in the store's folder. It does not open
// the blobs.
func (s *Store) scanAll(ctx context.Context) error {
	if err := disk.RemoveUnfinished(s.cfg.Dir); err != nil {
		return err
	}
	for _, dir := range []string{s.blobsDir, s.modelsDir} {
		if err := clearTrash(dir); err != nil {
			return err
		}
	}
	if err := s.scanBlobs(ctx); err != nil {
		return err
	}
	if err := s.scanRecords(ctx); err != nil {
		return err
	}
	if err := s.readPins(); err != nil {
		return err
	}
	return s.removeUnknownModels()
}

func clearTrash(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), trashPrefix) {
			if err := disk.RemoveTree(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Store) scanBlobs(ctx context.Context) error {
	entries, err := os.ReadDir(s.blobsDir)
	if err != nil {
		return err
	}
	for _, found := range entries {
		if err := ctx.Err(); err != nil {
			return err
		}
		e, err := s.scanBlob(filepath.Join(s.blobsDir, found.Name()))
		if mustKeep(err) {
			return err
		}
		if err != nil {
			// Without its description, nothing in the folder can be used.
			s.log.WarnContext(ctx, "a damaged blob was removed", slog.String("folder", found.Name()), slog.Any("error", err))
			gone, err := moveToTrash(s.blobsDir, found.Name())
			if err == nil {
				err = disk.RemoveTree(gone)
			}
			if err != nil {
				return err
			}
			continue
		}
		s.blobs[e.key] = e
	}
	return nil
}

// mustKeep reports whether files must not be removed after this error: the disk could not read
// them, or they belong to a newer version of Shoal. It returns false for damaged files.
func mustKeep(err error) bool {
	_, isOfDisk := errors.AsType[*fs.PathError](err)
	isUnreadable := isOfDisk && !errors.Is(err, fs.ErrNotExist)
	return isUnreadable || errors.Is(err, format.ErrNewer)
}

func (s *Store) scanBlob(dir string) (*blobEntry, error) {
	spec, err := readSpec(dir)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(filepath.Join(dir, specFile))
	if err != nil {
		return nil, err
	}
	e := &blobEntry{key: spec.Key(), size: spec.Size, loadLock: newMutex(), onDisk: true, lastUsed: info.ModTime()}
	layout := layoutFor(spec)
	if raw, err := os.ReadFile(filepath.Join(dir, stateFile)); err == nil {
		st, err := parseState(raw, spec.countPieces(), len(layout.files))
		if mustKeep(err) {
			return nil, fmt.Errorf("%s: %w", dir, err)
		}
		if err == nil {
			e.complete = layout.isUnchanged(dir, st.Stamps)
			for i := range spec.countPieces() {
				e.complete = e.complete && st.Pieces.Has(i)
			}
			e.verified = e.complete && st.Verified
		}
	}
	e.shared = exists(filepath.Join(dir, sharedFile)) && countLinks(filepath.Join(dir, "data")) > 1
	e.allocatedBytes, err = allocated(dir)
	return e, err
}

// removeUnknownModels removes the folders and names of models without a record. It does not remove
// mounted folders.
func (s *Store) removeUnknownModels() error {
	entries, err := os.ReadDir(s.modelsDir)
	if err != nil {
		return err
	}
	for _, found := range entries {
		d := digest.NewDigestFromEncoded(digest.SHA256, found.Name())
		if found.Name() == byName || s.models[d] != nil || s.isMounted(d) {
			continue
		}
		gone, err := moveToTrash(s.modelsDir, found.Name())
		if err == nil {
			err = disk.RemoveTree(gone)
		}
		if err != nil {
			return err
		}
	}
	return s.removeNamesIf(func(dir string) bool { return s.models[digest.NewDigestFromEncoded(digest.SHA256, dir)] == nil })
}

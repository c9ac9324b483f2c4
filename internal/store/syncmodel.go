package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// syncEach is the maximum number of folders that are synced individually, which takes milliseconds each. A model may
// have a million folders, so above this limit the whole file system is synced once instead.
const syncEach = 100

// modelJob makes the folder and the record of an available model durable.
type modelJob struct {
	store    *Store
	manifest digest.Digest
}

func (j modelJob) syncBehind(ctx context.Context, pace func(int64)) error {
	s, dir := j.store, j.store.ModelDir(j.manifest)
	s.modelsLock.Lock() // the folder is in its place afterwards
	r, found := s.recordOf(j.manifest)
	s.modelsLock.Unlock()
	if !found {
		return nil
	}
	paths := []string{s.modelsDir, filepath.Join(s.recordsDir, recordName(j.manifest)), s.recordsDir}
	if r.unsynced {
		err := s.syncUnpacked(ctx, r, pace)
		if failed, ok := errors.AsType[*fs.PathError](err); ok && failed.Op == "open" || errors.Is(err, context.Canceled) {
			s.syncer.add(j, false) // nothing is lost
			return err
		}
		return errors.Join(s.noteUnpackedSync(r, err), syncPaths(paths...))
	}
	for name, entry := range r.files {
		if entry == readOnlyDir && !r.Unpacked {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	if len(paths) > syncEach {
		return syncTree(s.modelsDir)
	}
	return syncPaths(paths...)
}

// noteUnpackedSync saves the result of syncUnpacked, unless the model was unpacked again meanwhile.
func (s *Store) noteUnpackedSync(before modelRecord, failure error) error {
	if failure != nil {
		s.distrustDisk()
		failure = fmt.Errorf("model %s: %w; check the disk", before.Digest, errors.Join(failure, s.markLostFiles(before)))
	}
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	r, found := s.recordOf(before.Digest)
	if !found || failure == nil && r.Stamp != before.Stamp {
		return failure
	}
	if r.unsynced = false; failure != nil {
		r.Stamp = stampOfLostWrite
	}
	err := s.writeRecord(&r)
	if err != nil && failure == nil {
		s.syncer.add(modelJob{s, r.Digest}, false)
		return err
	}
	s.mu.Lock()
	s.models[r.Digest] = &r
	s.mu.Unlock()
	return errors.Join(failure, err)
}

// eachOwnEntry calls fn for the folders and files of an unpacked model, except for links to its layers.
func (s *Store) eachOwnEntry(r modelRecord, fn func(path string, is fileStat) error) error {
	ofLayer := s.layerFiles(r.Layers)
	return filepath.WalkDir(s.ModelDir(r.Digest), func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() && !e.Type().IsRegular() {
			return ignoreMissing(err)
		}
		is, err := statPath(path)
		if err == nil && ofLayer[is.inode] == 0 {
			err = fn(path, is)
		}
		return ignoreMissing(err)
	})
}

// syncUnpacked writes the large files of a model in steps, and then syncs all files and folders.
func (s *Store) syncUnpacked(ctx context.Context, r modelRecord, pace func(int64)) error {
	each := func(fn func(f *os.File, size int64) error) error {
		return s.eachOwnEntry(r, func(path string, is fileStat) error {
			f, err := os.Open(path)
			if err != nil {
				return err
			}
			defer f.Close()
			return cmp.Or(fn(f, is.size), ctx.Err())
		})
	}
	entries := 0
	err := each(func(f *os.File, size int64) (err error) {
		entries++
		step := &s.syncer.step
		for off := int64(0); off+step.size() <= size && err == nil && ctx.Err() == nil; {
			n, stepBegan := step.size(), time.Now()
			pace(n)
			if err = disk.StartWriting(f, off, n); err == nil && off > 0 {
				err = disk.AwaitWriting(f, max(0, off-mostStep), min(off, mostStep))
				step.note(n, time.Since(stepBegan))
			}
			off += n
		}
		return err
	})
	switch {
	case err != nil:
		return err
	case entries > syncEach && syncTree(s.modelsDir) == nil: // it may miss an error, or have that of another file
		return each(func(f *os.File, size int64) error { return disk.AwaitWriting(f, 0, size) })
	}
	return each(func(f *os.File, _ int64) error { return s.fsync(f) })
}

// syncNow syncs names and records with Config.SyncFirst. Otherwise it leaves them to the syncer.
func (s *Store) syncNow(paths ...string) error {
	if !s.cfg.SyncFirst {
		return nil
	}
	return syncPaths(paths...)
}

// syncNewFolder syncs a model's folder before it becomes visible. Links to layers need no sync of their files.
func (s *Store) syncNewFolder(dir string, hasOwnFiles bool) error {
	var paths []string
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && (e.IsDir() || hasOwnFiles && e.Type().IsRegular()) {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil || len(paths) > syncEach {
		return cmp.Or(err, syncTree(dir))
	}
	for _, path := range paths {
		f, err := os.Open(path)
		if err == nil {
			err = errors.Join(s.fsync(f), f.Close())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// syncTree syncs the whole file system, which is faster than syncing thousands of small files.
func syncTree(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Syncfs(int(f.Fd()))
}

package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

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
		err := ignoreMissing(s.syncUnpacked(ctx, dir, pace))
		if errors.Is(err, context.Canceled) {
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
		failure = fmt.Errorf("model %s: %w; check the disk", before.Digest, failure)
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
	s.mu.Lock()
	s.models[r.Digest] = &r
	s.mu.Unlock()
	return errors.Join(failure, s.writeRecord(&r))
}

// syncUnpacked writes the large files below dir in steps, and then everything else.
func (s *Store) syncUnpacked(ctx context.Context, dir string, pace func(int64)) error {
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return ignoreMissing(err)
		}
		info, err := e.Info()
		if err == nil && info.Size() >= writeStep && countLinks(path) == 1 { // layers have their own jobs
			err = s.syncInSteps(ctx, path, info.Size(), pace)
		}
		return ignoreMissing(err)
	})
	if err != nil {
		return err
	}
	return syncTree(dir)
}

func (s *Store) syncInSteps(ctx context.Context, path string, size int64, pace func(int64)) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for off := int64(0); off < size; off += writeStep {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		pace(writeStep)
		err := errors.Join(disk.StartWriting(f, off, writeStep), disk.AwaitWriting(f, max(0, off-writeStep), writeStep))
		if err != nil {
			return err
		}
	}
	return s.fsync(f)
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

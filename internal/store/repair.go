package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// linkUnchangedFiles replaces files in the folder `tmp` by hard links to identical files in the folder `at`, which Pods
// have mounted. So Pods continue with the files that they have open. Links to layers are not replaced. Otherwise, a
// layer that was fetched again would be on the disk twice.
func linkUnchangedFiles(ctx context.Context, tmp, at string, ofLayer map[inode]int) error {
	return filepath.WalkDir(tmp, func(name string, e fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err != nil || !e.Type().IsRegular() {
			return err
		}
		var st unix.Stat_t
		if err := unix.Lstat(name, &st); err != nil {
			return &fs.PathError{Op: "lstat", Path: name, Err: err}
		}
		if ofLayer[inodeOf(&st)] > 0 {
			return nil
		}
		old := filepath.Join(at, name[len(tmp):])
		same, err := sameContent(old, name)
		if err != nil || !same {
			return err
		}
		return withWritableDir(filepath.Dir(name), func() error {
			return errors.Join(os.Remove(name), os.Link(old, name))
		})
	})
}

// sameContent reports whether the two files have the same bytes and mode.
func sameContent(old, name string) (bool, error) {
	a, errA := os.Lstat(old)
	b, err := os.Lstat(name)
	if err != nil || errA != nil || !a.Mode().IsRegular() || a.Size() != b.Size() || a.Mode() != b.Mode() {
		return false, err
	}
	was, err := os.Open(old)
	if err != nil {
		return false, ignoreMissing(err)
	}
	defer was.Close()
	is, err := os.Open(name)
	if err != nil {
		return false, err
	}
	defer is.Close()
	one, other := make([]byte, chunkSize), make([]byte, chunkSize)
	for {
		n, err := io.ReadFull(is, one)
		if _, errOld := io.ReadFull(was, other[:n]); errOld != nil && n > 0 || !bytes.Equal(one[:n], other[:n]) {
			return false, nil // old cannot be read, or differs
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
}

// repairFolder makes the mounted folder `at` equal to `tmp`. It moves each file from `tmp` with an atomic rename, and
// removes files that exist only in `at`.
func repairFolder(tmp, at string) error {
	err := filepath.WalkDir(at, func(old string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if _, err := os.Lstat(filepath.Join(tmp, old[len(at):])); err == nil && e.IsDir() {
			return os.Chmod(old, 0o555)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return ignoreMissing(err)
		}
		err = withWritableDir(filepath.Dir(old), func() error { return disk.RemoveTree(old) })
		if err == nil && e.IsDir() {
			return fs.SkipDir
		}
		return err
	})
	if err != nil {
		return err
	}
	return filepath.WalkDir(tmp, func(from string, e fs.DirEntry, err error) error {
		to := filepath.Join(at, from[len(tmp):])
		if err != nil || from == tmp {
			return err
		}
		old, err := os.Lstat(to)
		switch {
		case err == nil && old.IsDir() && e.IsDir():
			return nil
		case err == nil && (old.IsDir() || e.IsDir()):
			err = withWritableDir(filepath.Dir(to), func() error { return disk.RemoveTree(to) })
		case errors.Is(err, fs.ErrNotExist):
			err = nil
		}
		if err == nil {
			err = withWritableDir(filepath.Dir(from), func() error {
				return withWritableDir(filepath.Dir(to), func() error { return moveReadOnly(from, to) })
			})
		}
		if err == nil && e.IsDir() {
			return fs.SkipDir
		}
		return err
	})
}

// moveReadOnly moves a file or folder of a model. Only root can move a folder while it is read-only, because its
// entry ".." changes.
func moveReadOnly(from, to string) error {
	if !isFolder(from) {
		return os.Rename(from, to)
	}
	if err := os.Chmod(from, 0o755); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return os.Chmod(to, 0o555)
}

// withWritableDir makes the folder dir writable, calls change, and makes dir read-only again. Folders of models are
// read-only, which also applies to their owner, unless that is root.
func withWritableDir(dir string, change func() error) error {
	if err := os.Chmod(dir, 0o755); err != nil {
		return err
	}
	return errors.Join(change(), os.Chmod(dir, 0o555))
}

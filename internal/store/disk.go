package store

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// lockFile is locked by the process that has the store open. It contains folderFormat.
const lockFile = "lock"

// lockDir locks the store's folder, so that only one process uses it. The kernel releases the lock
// when the process ends. It refuses the folder of a newer release.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = ErrLocked
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("store %s: %w", dir, err)
	}
	if err := folderFormat.Claim(dir); err != nil {
		f.Close()
		return nil, fmt.Errorf("store %w", err)
	}
	return f, nil
}

// Lock prevents other processes from opening the store in dir, until the returned Closer is closed. The error may be
// ErrLocked.
func Lock(dir string) (io.Closer, error) { return lockDir(dir) }

// hasData reports whether any of the n bytes of f at off were ever written. If the file system
// cannot tell, it returns true (lseek(2), SEEK_DATA).
func hasData(f *os.File, off, n int64) bool {
	at, err := unix.Seek(int(f.Fd()), off, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return false
	}
	return err != nil || at < off+n
}

// hasHole reports whether some of the first `size` bytes of the file at path were never written.
func hasHole(path string, size int64) bool {
	f, err := os.Open(path)
	if err != nil {
		return true
	}
	defer f.Close()
	at, err := f.Seek(0, unix.SEEK_HOLE)
	return err != nil || at < size
}

// openWritable opens a file for writing. Files of available models are read-only, which also applies to their owner,
// unless that is root. So openWritable makes the file writable just long enough to open it.
func openWritable(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if !errors.Is(err, fs.ErrPermission) {
		return f, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	execute := info.Mode() & 0o111
	if err := os.Chmod(path, 0o644|execute); err != nil {
		return nil, err
	}
	f, err = os.OpenFile(path, os.O_RDWR, 0)
	return f, errors.Join(err, os.Chmod(path, 0o444|execute))
}

// allocated returns the disk space of the files below dir, excluding a file that is shared with another program.
func allocated(dir string) (int64, error) {
	var sum int64
	_, err := os.Lstat(filepath.Join(dir, sharedFile))
	shared := err == nil
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); err != nil {
			return ignoreMissing(fmt.Errorf("stat %s: %w", path, err)) // the syncer has renamed it
		}
		if shared && st.Nlink > 1 {
			return nil
		}
		sum += st.Blocks * 512 // st_blocks counts 512 bytes on every file system
		return nil
	})
	return sum, err
}

// trashPrefix begins the names of unfinished and removed folders. Open deletes them.
const trashPrefix = ".tmp-"

// moveToTrash renames the folder dir/name, so that it disappears at once and can be deleted afterwards. It stays in the
// same parent, because moving a read-only folder to another parent is not allowed. It returns the new path.
func moveToTrash(dir, name string) (string, error) {
	gone := filepath.Join(dir, trashPrefix+rand.Text())
	return gone, os.Rename(filepath.Join(dir, name), gone)
}

// setLastUsed sets the modification time of a blob's description or a model's record, which says
// when it was last used.
func setLastUsed(path string, at time.Time) error { return os.Chtimes(path, at, at) }

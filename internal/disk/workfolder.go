package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"
)

// WorkLock is the name of the lock file in a WorkFolder.
const WorkLock = "lock"

// ErrWorkLocked means that somebody else uses a WorkFolder.
var ErrWorkLocked = errors.New("the folder is locked")

// WorkFolder is a folder for unfinished files. One process uses it at a time, and deletes it when the work is done.
type WorkFolder struct {
	dir  string
	lock *flock.Flock
}

// LockWorkFolder creates dir with mkdir, and locks it. It does not wait: the error is then ErrWorkLocked.
//
// Another process may have finished its work a moment ago. So the caller must check again whatever it has found out
// about the result of that work before the call.
func LockWorkFolder(dir string, mkdir func(dir string) error) (*WorkFolder, error) {
	for {
		if err := mkdir(dir); err != nil {
			return nil, err
		}
		w := &WorkFolder{dir: dir, lock: flock.New(filepath.Join(dir, WorkLock))}
		switch locked, err := w.lock.TryLock(); {
		case CannotLock(err), locked && w.hasCurrentLock():
			return w, nil
		case locked:
			// The last user has deleted the lock file. Nobody else would see this lock.
			if err := w.Unlock(); err != nil {
				return nil, err
			}
		case err == nil:
			return nil, ErrWorkLocked
		case errors.Is(err, fs.ErrNotExist) && !isLink(w.lock.Path()):
			// The last user has just deleted the folder.
		default:
			return nil, fmt.Errorf("lock %s: %w", dir, err)
		}
	}
}

func isLink(name string) bool {
	_, err := os.Readlink(name)
	return err == nil
}

// hasCurrentLock reports whether the locked file still exists under its name.
func (w *WorkFolder) hasCurrentLock() bool {
	mine, err := w.lock.Stat()
	if err != nil {
		return false
	}
	theirs, err := os.Stat(w.lock.Path())
	return err == nil && os.SameFile(mine, theirs)
}

// Locked reports whether others are kept out. Some file systems have no locks.
func (w *WorkFolder) Locked() bool { return w.lock.Locked() }

// Unlock leaves the folder to the next process. It does nothing after Remove.
func (w *WorkFolder) Unlock() error { return w.lock.Close() }

// Remove deletes the folder and unlocks it. It never deletes files of the next process. If the folder is a link, it
// leaves the files behind it, which may be the user's.
func (w *WorkFolder) Remove() error {
	entries, err := os.ReadDir(w.dir)
	for _, e := range entries {
		if e.Name() != WorkLock && !isLink(w.dir) {
			err = errors.Join(err, RemoveTree(filepath.Join(w.dir, e.Name())))
		}
	}
	// The lock file is deleted before it is unlocked, so that a waiting process notices it (see hasCurrentLock). On
	// Windows, open files cannot be deleted, so the lock file is deleted after unlocking, unless another process has
	// opened it.
	early := os.Remove(w.lock.Path())
	err = errors.Join(err, w.Unlock())
	if early != nil {
		_ = os.Remove(w.lock.Path())
	}
	_ = os.Remove(w.dir) // fails if another process uses it already
	return err
}

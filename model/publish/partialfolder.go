package publish

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/disk/format"
	"github.com/shoal-project/shoal/internal/retry"
)

// partialFolder is the folder in which Pull collects the files of an image until they are complete.
// If Pull is interrupted, the folder stays, and the next call continues with it. Only one process
// can use it at a time.
//
// If the target does not exist, the folder is ".NAME.partial" next to it, and is renamed at the end. An existing target
// may be a volume or the current directory, which cannot be replaced. So if the target exists, the folder is
// ".shoal.partial" in the target, and the files are moved at the end.
type partialFolder struct {
	target string // absolute, without links
	dir    string
	inside bool
	lock   *flock.Flock
}

const (
	partialInside = ".shoal.partial"
	// lockPoll is the time between two tries to lock the folder.
	lockPoll = 200 * time.Millisecond
)

// findTarget returns the absolute path of target, and whether it exists.
func findTarget(target string) (at string, exists bool, err error) {
	if at, err = filepath.Abs(target); err != nil {
		return "", false, err
	}
	if _, err := os.Lstat(at); errors.Is(err, fs.ErrNotExist) {
		parent := filepath.Dir(at)
		if info, err := os.Stat(parent); err != nil || !info.IsDir() {
			return "", false, fmt.Errorf("%s is not a directory: create it, or choose another place", parent)
		}
		return at, false, nil
	}
	at, err = filepath.EvalSymlinks(at)
	return at, true, err
}

// listTarget returns the names in an existing target, except those that a file system or an
// interrupted Pull creates.
func listTarget(target string) ([]string, error) {
	entries, err := os.ReadDir(target)
	var names []string
	for _, e := range entries {
		if e.Name() != partialInside && e.Name() != "lost+found" {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// openPartialFolder creates and locks the folder for target. It waits while another process uses
// the folder.
func openPartialFolder(ctx context.Context, target string, log *slog.Logger) (*partialFolder, error) {
	for said := false; ; {
		at, exists, err := findTarget(target) // again after each wait, because another Pull may have created it
		if err != nil {
			return nil, err
		}
		p := &partialFolder{target: at, inside: exists, dir: filepath.Join(filepath.Dir(at), "."+filepath.Base(at)+".partial")}
		if exists {
			p.dir = filepath.Join(at, partialInside)
		}
		if err := disk.MakePrivate(p.dir); err != nil {
			return nil, err
		}
		p.lock = flock.New(filepath.Join(p.dir, "lock"))
		locked, err := p.lock.TryLock()
		switch {
		case disk.CannotLock(err):
			log.Warn("this file system does not support locks: make sure that no other pull writes to this directory", "dir", at)
			return p.claim()
		case locked && p.isCurrentLock():
			return p.claim()
		case locked:
			// The last Pull has deleted the folder together with the lock file. Nobody else would
			// see this lock.
			if err := p.lock.Close(); err != nil {
				return nil, err
			}
			continue
		case errors.Is(err, fs.ErrNotExist):
			continue // the last Pull has just deleted it
		case err != nil:
			return nil, fmt.Errorf("lock %s: %w", p.dir, err)
		}
		if !said {
			log.Info("another pull writes to this directory: waiting for its end", "dir", at)
			said = true
		}
		if err := retry.Sleep(ctx, lockPoll); err != nil {
			return nil, err
		}
	}
}

// partialFormat is the version of the files in a partialFolder.
var partialFormat = format.Marker{Name: format.File, Version: 1}

// claim returns p, unless a newer release has left the folder. Then it unlocks it.
func (p *partialFolder) claim() (*partialFolder, error) {
	if err := partialFormat.Claim(p.dir); err != nil {
		return nil, errors.Join(fmt.Errorf("continue the pull: %w", err), p.lock.Close())
	}
	return p, nil
}

// isCurrentLock reports whether the locked file still exists under its name.
func (p *partialFolder) isCurrentLock() bool {
	mine, err := p.lock.Stat()
	if err != nil {
		return false
	}
	theirs, err := os.Stat(p.lock.Path())
	return err == nil && os.SameFile(mine, theirs)
}

// imageFolder returns the subfolder for one image, and deletes those of other images. If an earlier
// Pull was killed while it moved files to the target, they are moved back.
func (p *partialFolder) imageFolder(image digest.Digest) (dir string, err error) {
	name := image.Encoded()[:16]
	entries, err := os.ReadDir(p.dir)
	if err != nil {
		return "", err
	}
	for _, e := range entries {
		if e.Name() != name && e.Name() != partialFormat.Name && e.Name() != filepath.Base(p.lock.Path()) {
			if err := disk.RemoveTree(filepath.Join(p.dir, e.Name())); err != nil {
				return "", err
			}
		}
	}
	dir = filepath.Join(p.dir, name)
	moved, err := readMoving(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return dir, os.MkdirAll(dir, 0o700)
	}
	for _, name := range moved {
		back := os.Rename(filepath.Join(p.target, name), filepath.Join(dir, "files", name))
		if !errors.Is(back, fs.ErrNotExist) { // ErrNotExist means that the file had not been moved yet
			err = errors.Join(err, back)
		}
	}
	if err != nil {
		return "", fmt.Errorf("an earlier pull was killed while it filled %s: %w", p.target, err)
	}
	return dir, os.Remove(filepath.Join(dir, movingFile))
}

// movingFile has the names of the files that are being moved to the target, as JSON.
const movingFile = "moving"

func readMoving(dir string) (names []string, err error) {
	raw, err := os.ReadFile(filepath.Join(dir, movingFile))
	if err != nil {
		return nil, err
	}
	return names, json.Unmarshal(raw, &names)
}

// wasInterrupted reports whether a Pull was killed while it moved files to the target.
func (p *partialFolder) wasInterrupted(image digest.Digest) bool {
	_, err := os.Lstat(filepath.Join(p.dir, image.Encoded()[:16], movingFile))
	return p.inside && err == nil
}

// moveToTarget moves the contents of the subfolder `files` to the target.
func (p *partialFolder) moveToTarget(files string) error {
	if !p.inside {
		if err := os.Rename(files, p.target); err != nil {
			return err
		}
		return disk.SyncDir(filepath.Dir(p.target))
	}
	entries, err := os.ReadDir(files)
	if err != nil {
		return err
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	raw, err := json.Marshal(names)
	if err != nil {
		return err
	}
	if err := disk.WriteFileNoSync(filepath.Join(filepath.Dir(files), movingFile), raw, 0o644); err != nil {
		return err
	}
	for _, name := range names {
		if err := os.Rename(filepath.Join(files, name), filepath.Join(p.target, name)); err != nil {
			return err
		}
	}
	return disk.SyncDir(p.target)
}

// release unlocks the folder. It deletes the folder unless keep is true.
func (p *partialFolder) release(keep bool) error {
	if keep {
		return p.lock.Close()
	}
	entries, err := os.ReadDir(p.dir)
	for _, e := range entries {
		if e.Name() != filepath.Base(p.lock.Path()) {
			err = errors.Join(err, disk.RemoveTree(filepath.Join(p.dir, e.Name())))
		}
	}
	// The lock file is deleted before it is unlocked, so that a waiting process notices it (see isCurrentLock). On
	// Windows, open files cannot be deleted, so the lock file is deleted after unlocking, unless another Pull has
	// opened it.
	early := os.Remove(p.lock.Path())
	err = errors.Join(err, p.lock.Close())
	if early != nil {
		_ = os.Remove(p.lock.Path())
	}
	_ = os.Remove(p.dir) // fails if another Pull uses it already
	return err
}

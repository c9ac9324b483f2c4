package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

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
	work   *disk.WorkFolder
}

const (
	partialInside = ".shoal.partial"
	// lockPoll is the time between two tries to lock the folder.
	lockPoll = 200 * time.Millisecond
)

// findTarget returns the absolute path of target, and whether it exists. It creates the folders above it.
func findTarget(target string) (at string, exists bool, err error) {
	at, err = filepath.Abs(target)
	if err != nil {
		return "", false, err
	}
	if _, err := os.Lstat(at); errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(filepath.Dir(at), 0o777); err != nil { // as git clone does
			return "", false, fmt.Errorf("%w: choose another place", err)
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
		if !e.IsDir() || e.Name() != partialInside && e.Name() != "lost+found" {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// hasFinishedFiles reports whether target has files, and no Pull is adding to them. It looks in this order, because
// a Pull may begin to fill an empty target at any time.
func hasFinishedFiles(target string) bool {
	if names, err := listTarget(target); err == nil && len(names) == 0 {
		return false
	}
	_, err := os.Lstat(filepath.Join(target, partialInside))
	return errors.Is(err, fs.ErrNotExist)
}

// openPartialFolder creates and locks the folder for target. It waits while another process uses
// the folder.
func openPartialFolder(ctx context.Context, target string, log *slog.Logger) (*partialFolder, error) {
	for said := false; ; {
		p, err := choosePartialFolder(target)
		if err != nil {
			return nil, err
		}
		switch err := p.lock(); {
		case err == nil:
			if !p.work.Locked() {
				log.Warn("this file system does not support locks: make sure that no other pull writes to this directory", "dir", p.target)
			}
			return p, nil
		case errors.Is(err, errTargetAppeared):
			continue
		case !errors.Is(err, disk.ErrWorkLocked):
			return nil, err
		}
		if !said {
			log.Info("another pull writes to this directory: waiting for its end", "dir", p.target)
			said = true
		}
		if err := retry.Sleep(ctx, lockPoll); err != nil {
			return nil, err
		}
	}
}

// partialFormat is the version of the files in a partialFolder.
var partialFormat = format.Marker{Name: format.File, Version: 1}

// choosePartialFolder returns the folder for target, without creating it.
func choosePartialFolder(target string) (*partialFolder, error) {
	at, exists, err := findTarget(target)
	if err != nil {
		return nil, err
	}
	if exists {
		return &partialFolder{target: at, inside: true, dir: filepath.Join(at, partialInside)}, nil
	}
	return &partialFolder{target: at, dir: filepath.Join(filepath.Dir(at), "."+filepath.Base(at)+".partial")}, nil
}

// errTargetAppeared means that another Pull has created the target since the folder was chosen.
var errTargetAppeared = errors.New("the target exists now")

// lock creates and locks the folder. It refuses one that a newer release has left.
func (p *partialFolder) lock() (err error) {
	p.work, err = disk.LockWorkFolder(p.dir, disk.MakePrivate)
	if err != nil {
		return err
	}
	if err := partialFormat.Claim(p.dir); err != nil {
		return errors.Join(fmt.Errorf("continue the pull: %w", err), p.work.Unlock())
	}
	if _, err := os.Lstat(p.target); err == nil && !p.inside {
		return cmp.Or(p.work.Remove(), errTargetAppeared)
	}
	return nil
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
		if e.Name() != name && e.Name() != partialFormat.Name && e.Name() != disk.WorkLock {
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
	err = disk.ReadJSON(filepath.Join(dir, movingFile), &names)
	return names, err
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
	moving := filepath.Join(filepath.Dir(files), movingFile)
	if err := disk.WriteJSONNoSync(moving, names, 0o644); err != nil {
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
		return p.work.Unlock()
	}
	return p.work.Remove()
}

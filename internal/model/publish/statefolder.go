package publish

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/gofrs/flock"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/disk/format"
)

// stateFolder is the folder with the saved progress of a Pack or Copy. It is deleted when the work
// is complete. The work does not depend on it: if it cannot be written, the user gets one warning.
type stateFolder struct {
	dir    string // "" if nothing is saved
	lock   *flock.Flock
	kind   string
	warn   func(string)
	failed atomic.Bool // something could not be saved
}

// stateVersion is the version of the JSON files in a stateFolder. Those of 0.0.1 and 0.1.0 have
// none, and are otherwise the same.
const stateVersion = 1

// openState creates and locks the folder for the work on a tag. kind is "pack" or "copy". The error
// means that another process works on the same tag, or that a newer release has begun to.
func (d *destination) openState(stateDir, kind, tag string) (*stateFolder, error) {
	s, name := &stateFolder{kind: kind, warn: d.warn}, d.Name()+":"+tag
	if stateDir == "" {
		return s, nil
	}
	dir := filepath.Join(stateDir, kind, digest.FromString(name).Encoded())
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		s.noteSaved(err)
		return s, nil
	}
	s.lock = flock.New(dir + ".lock")
	switch locked, err := s.lock.TryLock(); {
	case disk.CannotLock(err):
		s.warn(fmt.Sprintf("the file system of %s does not support locks: "+
			"make sure that no other %s writes %s", stateDir, kind, name))
	case err != nil:
		s.noteSaved(err)
		return s, nil
	case !locked:
		return nil, fmt.Errorf("another %s writes %s: wait for it or stop it", kind, name)
	}
	// The folder is made under the lock, because the last holder deletes it.
	switch err := cmp.Or(os.MkdirAll(dir, 0o755), checkStateVersions(dir)); {
	case errors.Is(err, format.ErrNewer):
		return nil, errors.Join(fmt.Errorf("continue the %s: %w", kind, err), s.lock.Close())
	case err != nil:
		s.noteSaved(err)
		return s, s.lock.Close()
	}
	s.dir = dir
	return s, nil
}

// noteSaved takes the result of writing to the folder, and warns of the first error.
func (s *stateFolder) noteSaved(err error) {
	if err != nil && !s.failed.Swap(true) {
		s.warn(fmt.Sprintf("the progress cannot be saved, so an interrupted %s repeats work (%v): "+
			"make the folder writable, or choose another one with --state", s.kind, err))
	}
}

// checkStateVersions refuses a folder with the progress of a newer release.
func checkStateVersions(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if filepath.Ext(e.Name()) != ".json" {
			continue
		}
		raw, _ := os.ReadFile(filepath.Join(dir, e.Name())) // the blob of an unreadable file is sent again
		if err := format.Check(raw, stateVersion); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
	}
	return nil
}

// release unlocks the folder. It deletes the folder if the work is done.
func (s *stateFolder) release(done bool) error {
	if s.dir == "" {
		return nil
	}
	var err error
	if done {
		err = os.RemoveAll(s.dir)
	}
	if s.failed.Load() {
		err = nil // the user knows already
	}
	return errors.Join(err, s.lock.Close())
}

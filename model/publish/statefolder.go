package publish

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/format"
)

// stateFolder is the folder with the saved progress of a Pack or Copy. It is deleted when the work
// is complete.
type stateFolder struct {
	dir  string // "" if nothing is saved
	lock *flock.Flock
}

// stateVersion is the version of the JSON files in a stateFolder. Those of 4ace467 and c1191a0 have
// none, and are otherwise the same.
const stateVersion = 1

// openStateFolder creates and locks the folder for the work on name, which is a repository with a
// tag. kind is "pack" or "copy". If another process works on the same name, it returns an error.
func openStateFolder(stateDir, kind, name string) (*stateFolder, error) {
	if stateDir == "" {
		return &stateFolder{}, nil
	}
	dir := filepath.Join(stateDir, kind, digest.FromString(name).Encoded())
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("save the progress of the %s: %w", kind, err)
	}
	lock := flock.New(dir + ".lock")
	switch locked, err := lock.TryLock(); {
	case err != nil:
		return nil, fmt.Errorf("save the progress of the %s: %w", kind, err)
	case !locked:
		return nil, fmt.Errorf("another %s writes %s: wait for it or stop it", kind, name)
	}
	if err := checkStateVersions(dir); err != nil {
		return nil, errors.Join(fmt.Errorf("continue the %s: %w", kind, err), lock.Close())
	}
	return &stateFolder{dir: dir, lock: lock}, nil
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
	return errors.Join(err, s.lock.Close())
}

// Package format lets a release recognize data that a newer release has stored. Everything that
// opens a folder of Shoal calls it before it changes anything there. Otherwise a program that was
// rolled back would take files that it does not understand for damaged ones, and delete them.
//
// A version is the number in the key "version" of a JSON object. This rule never changes. A release
// raises a version only if earlier releases would misread its data. docs/stored-data.md lists all formats.
package format

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// ErrNewer means that data has a format that this release does not know. It must stay as it is.
var ErrNewer = errors.New("a newer release of Shoal has written it: use that release, or another folder")

// Check returns ErrNewer if the version of a JSON object is above newest. It reads no other key,
// because a newer release may have changed their types. Damaged JSON is left to the caller.
func Check(object []byte, newest int) error {
	if version := versionOf(object); version > newest {
		return fmt.Errorf("its format has version %d, and this program reads up to %d: %w",
			version, newest, ErrNewer)
	}
	return nil
}

// versionOf returns 0 if the object has no version or is damaged.
func versionOf(object []byte) int {
	var found struct {
		Version int `json:"version"`
	}
	if json.Unmarshal(object, &found) != nil {
		return 0
	}
	return found.Version
}

// File is the usual name of a Marker.
const File = "format"

// Marker is a file that states the version of everything in its folder. A folder without it is
// from release 0.0.1 or 0.1.0.
type Marker struct {
	// Name is the name of the file.
	Name string
	// Version is the version that this release writes. It reads all earlier ones.
	Version int
}

// Check returns ErrNewer if dir has a newer format. It changes nothing. dir need not exist.
func (m Marker) Check(dir string) error {
	_, err := m.read(dir)
	return err
}

func (m Marker) read(dir string) (version int, err error) {
	object, err := os.ReadFile(filepath.Join(dir, m.Name))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	if err := Check(object, m.Version); err != nil {
		return 0, fmt.Errorf("%s: %w", dir, err)
	}
	return versionOf(object), nil
}

// Claim is like Check, and then writes the marker into dir, which must exist. A full disk is no
// error, because a program has to start before it can free space. The next call tries again.
func (m Marker) Claim(dir string) error {
	version, err := m.read(dir)
	if err != nil || version == m.Version {
		return err
	}
	err = m.write(dir)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return nil
	}
	return err
}

// write changes the file in place. It may be a lock file, and a rename would drop the lock.
func (m Marker) write(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, m.Name), os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	n, err := fmt.Fprintf(f, `{"version":%d}`+"\n", m.Version)
	if err == nil {
		err = errors.Join(f.Truncate(int64(n)), f.Sync())
	}
	return errors.Join(err, f.Close())
}

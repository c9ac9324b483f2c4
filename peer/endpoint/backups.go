package endpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// This file finds all files that may name Shoal's keys. Beside those that containerd reads, these are backups, such as
// _backup/docker.io/hosts.toml of Spegel, or hosts.toml.bak. Somebody may restore one when no peer runs any more.

// backupDepth is how many folders deep backups are looked for, as in backups/2026-01-31/certs.d/docker.io.
const backupDepth = 4

// related returns the folders whose files may name the keys in h, including h.
func (h Hosts) related() []Hosts {
	if h.all == nil {
		return []Hosts{h}
	}
	return *h.all
}

// allFiles reads each hosts.toml and each backup in the related folders once. What cannot be listed appears as an
// unreadable file.
func (h Hosts) allFiles() []folder {
	var found, backups []folder
	for _, other := range h.related() {
		folders, err := other.folders()
		if err != nil && !errors.Is(err, syscall.ENOTDIR) {
			folders = append(folders, folder{hosts: other, err: err})
		}
		found, backups = append(found, folders...), append(backups, other.filesNamedHosts()...)
	}
	seen := map[string]bool{}
	return slices.DeleteFunc(append(found, backups...), func(f folder) bool {
		isRepeated := f.file != "" && seen[f.file] // by a link, or as its own backup
		seen[f.file] = true
		return isRepeated
	})
}

// filesNamedHosts reads the files below Dir that have "hosts" in their names, as backups. It follows no links.
func (h Hosts) filesNamedHosts() []folder {
	dir, err := nodeRoot(h.Root).resolve(h.Dir)
	if err != nil {
		return nil // Hosts.folders has the same error
	}
	var all []folder
	_ = filepath.WalkDir(dir, func(file string, e fs.DirEntry, err error) error { // the errors are in all
		name := strings.TrimPrefix(file, dir)
		switch {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		case err != nil:
			all = append(all, folder{hosts: h, backup: name, err: err})
		case e.IsDir() && strings.Count(name, "/") > backupDepth:
			return fs.SkipDir
		case e.Type().IsRegular() && strings.Contains(e.Name(), "hosts"):
			all = append(all, h.readBackup(name, file))
		}
		return nil
	})
	return all
}

// readBackup reads a file that containerd does not read. It is never removed, because its owner may rely on it.
func (h Hosts) readBackup(name, file string) folder {
	f := folder{hosts: h, backup: name}
	raw, err := os.ReadFile(file)
	if err != nil {
		f.err = fmt.Errorf("%s: %w", f.path(), err)
		return f
	}
	f.file, f.text, f.rest = file, string(raw), string(raw)
	if _, isTOML := splitTOML(f.text); isTOML { // an editor's swap file must stay as it is
		f.rest, _, _ = h.removeShoal(f.text) // after an error, that is the text
	}
	return f
}

// mayName reports whether a file names an identity, or cannot be read.
func (f folder) mayName(identity string) bool {
	return f.unreadable() || strings.Contains(f.text, identity)
}

package store

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// SelectionsDir is the folder of selections in the folder of models. Each has the sha256 of its volume as its name.
const SelectionsDir = byName + "/.selections"

// Selection is a mounted folder in which models come and go. Each model is a folder of hard links that one rename
// brings in or takes out. It is never changed in place, so a reader that has opened it sees one whole version.
// Calls for one selection must not overlap. Nothing is synced: no mount outlasts a reboot.
type Selection struct {
	// Dir is what the Pod mounts.
	Dir   string
	aside string // has the folders that are being built, or were taken out
}

// Selection returns the selection of a volume, which need not exist.
func (s *Store) Selection(volume string) Selection {
	at := filepath.Join(s.modelsDir, SelectionsDir, digest.FromString(volume).Encoded())
	return Selection{Dir: filepath.Join(at, "shown"), aside: filepath.Join(at, "aside")}
}

// RemoveOtherSelections removes all selections but those of these volumes.
func (s *Store) RemoveOtherSelections(volumes []string) error {
	return removeEntries(filepath.Join(s.modelsDir, SelectionsDir), disk.RemoveTree, func(name string) bool {
		return !slices.ContainsFunc(volumes, func(v string) bool { return digest.FromString(v).Encoded() == name })
	})
}

// Create makes the selection's folders.
func (s Selection) Create() error {
	if err := errors.Join(os.MkdirAll(s.aside, 0o755), os.MkdirAll(s.Dir, 0o755)); err != nil {
		return err
	}
	return os.Chmod(s.Dir, 0o755) // whatever the umask is
}

// Remove removes the selection, if it exists.
func (s Selection) Remove() error { return disk.RemoveTree(filepath.Dir(s.Dir)) }

// Show makes `name` show the folder of a model that is pinned as Mounted. It writes nothing if it does so already.
// texts replace the content of files, by path. prepare gets a new folder before it is visible.
func (s Selection) Show(ctx context.Context, name, modelDir string, texts map[string]string, prepare func(dir string)) error {
	if !filepath.IsLocal(name) || name != filepath.Base(name) || name == "." {
		return fmt.Errorf("%q is no name for a folder", name)
	}
	from, err := readModelFolder(ctx, modelDir)
	if err != nil {
		return err
	}
	at, layout := filepath.Join(s.Dir, name), clientcache.Layout{".": {}}
	for _, f := range from.files {
		if text, replaced := texts[f.Path]; replaced {
			layout[f.Path] = clientcache.Entry{Kind: clientcache.Text, Value: text}
		} else if f.IsDir {
			layout[f.Path] = clientcache.Entry{Kind: clientcache.Folder}
		} else {
			layout[f.Path] = clientcache.Entry{Kind: clientcache.ModelFile, Value: f.Path}
		}
	}
	err = from.compare(ctx, at, layout)
	if _, differs := errors.AsType[*DamageError](err); !differs {
		return err
	}
	next := s.newAside()
	if err = from.link(next, layout); err == nil {
		prepare(next)
		err = s.swapIn(next, at)
	}
	if err != nil {
		return errors.Join(err, disk.RemoveTree(next))
	}
	return nil
}

func (s Selection) swapIn(next, at string) error {
	if err := os.Chmod(next, 0o755); err != nil { // only root can move a read-only folder
		return err
	}
	err := exchange(next, at)
	if !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	// The name is new, or the file system cannot exchange. Then the name is missing for a moment.
	if err := s.moveAside(at); err != nil {
		return err
	}
	return os.Rename(next, at)
}

// LatestLink is the name of the link to a selection's newest model.
const LatestLink = "latest"

// Latest returns the folder to which LatestLink leads, or "" if there is no such link.
func (s Selection) Latest() string {
	name, _ := os.Readlink(filepath.Join(s.Dir, LatestLink))
	return name
}

// SetLatest lets LatestLink lead to a folder that is shown. prepare gets a new link before it is
// visible. The old link stays until Sweep, because a reader may be following it.
func (s Selection) SetLatest(name string, prepare func(link string)) error {
	if s.Latest() == name {
		return nil
	}
	next := s.newAside()
	if err := os.Symlink(name, next); err != nil {
		return err
	}
	prepare(next)
	at := filepath.Join(s.Dir, LatestLink)
	if exchange(next, at) == nil {
		return nil
	}
	return os.Rename(next, at) // it is the first link, or the file system cannot exchange
}

// Hide takes out the models whose names match. Their folders stay whole until Sweep.
func (s Selection) Hide(matches func(name string) bool) error {
	return removeEntries(s.Dir, s.moveAside, matches)
}

// Sweep removes the folders that were taken out before a time, and what a crash has left half built.
func (s Selection) Sweep(before time.Time) error {
	return removeEntries(s.aside, disk.RemoveTree, func(name string) bool { return name < timeInName(before) })
}

func (s Selection) moveAside(at string) error { return ignoreMissing(os.Rename(at, s.newAside())) }

func (s Selection) newAside() string {
	return filepath.Join(s.aside, timeInName(time.Now())+rand.Text())
}

func timeInName(t time.Time) string { return t.UTC().Format("20060102-150405-") }

func removeEntries(dir string, remove func(at string) error, matches func(name string) bool) error {
	entries, err := os.ReadDir(dir)
	err = ignoreMissing(err)
	for _, e := range entries {
		if matches(e.Name()) {
			err = errors.Join(err, remove(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

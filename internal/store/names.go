package store

import (
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
)

// SetName links a name to the folder of an available model. It writes nothing if name is empty, or is linked already.
func (s *Store) SetName(name string, d digest.Digest) error {
	if name == "" {
		return nil
	}
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	return s.linkName(name, d)
}

// linkName creates or replaces the link models/by-name/<name> atomically. If the model's record has no name yet,
// linkName saves this name in it.
func (s *Store) linkName(name string, d digest.Digest) error {
	s.mu.Lock()
	r := s.models[d]
	s.mu.Unlock()
	if r != nil && r.Name == "" {
		named := *r
		named.Name = name
		if err := s.saveRecord(&named); err != nil {
			return err
		}
	}
	dir := filepath.Join(s.modelsDir, byName)
	target := filepath.Join("..", d.Encoded())
	at := filepath.Join(dir, escapeName(name))
	if old, err := os.Readlink(at); err == nil && old == target {
		return nil
	}
	if err := s.makeFolders(); err != nil {
		return err
	}
	if isFolder(at) { // a rename cannot replace it
		if err := disk.RemoveTree(at); err != nil {
			return err
		}
	}
	tmp := filepath.Join(s.modelsDir, trashPrefix+"link") // only one exists at a time, because s.modelsLock is held
	os.Remove(tmp)
	if err := os.Symlink(target, tmp); err != nil {
		return err
	}
	if err := os.Rename(tmp, at); err != nil {
		return err
	}
	s.syncer.add(pathJob(dir), false)
	return s.syncNow(dir)
}

// NamesOther reports whether a name is linked to a model other than d. d may be "".
func (s *Store) NamesOther(name string, d digest.Digest) bool {
	target, err := os.Readlink(filepath.Join(s.modelsDir, byName, escapeName(name)))
	return err == nil && (d == "" || filepath.Base(target) != d.Encoded())
}

func (s *Store) removeNames(d digest.Digest) error {
	return s.removeNamesIf(func(target string) bool { return target == d.Encoded() })
}

// removeNamesIf removes a link if `drop` returns true for its target.
func (s *Store) removeNamesIf(drop func(dir string) bool) error {
	dir := filepath.Join(s.modelsDir, byName)
	names, err := os.ReadDir(dir)
	if err != nil {
		return ignoreMissing(err)
	}
	for _, name := range names {
		at := filepath.Join(dir, name.Name())
		target, err := os.Readlink(at)
		if err != nil {
			continue // not a link of the store
		}
		if drop(filepath.Base(target)) {
			if err := os.Remove(at); err != nil {
				return err
			}
		}
	}
	return nil
}

// byName is the folder with the names of models.
const byName = "by-name"

// ProgramDir is a folder among the models that the store leaves to the CSI driver.
const ProgramDir = byName + "/.program"

// escapeName returns a file name for any model name.
func escapeName(name string) string {
	name = url.PathEscape(name)
	if strings.HasPrefix(name, ".") {
		name = "%2E" + name[1:]
	}
	return name
}

// ModelNames returns the names of a model: those that are linked to it now, and its first name,
// which may be linked to another model by now.
func (s *Store) ModelNames(manifest digest.Digest) ([]string, error) {
	names, err := s.LinkedNames(manifest)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	if r := s.models[manifest]; r != nil && r.Name != "" {
		names = append(names, r.Name)
	}
	s.mu.Unlock()
	slices.Sort(names)
	return slices.Compact(names), nil
}

// LinkedNames returns the names that are linked to a model now.
func (s *Store) LinkedNames(manifest digest.Digest) (names []string, err error) {
	dir := filepath.Join(s.modelsDir, byName)
	links, err := os.ReadDir(dir)
	if err != nil {
		return nil, ignoreMissing(err)
	}
	for _, link := range links {
		target, err := os.Readlink(filepath.Join(dir, link.Name()))
		if err != nil || filepath.Base(target) != manifest.Encoded() {
			continue // it belongs to another model, or was just removed
		}
		name, err := url.PathUnescape(link.Name())
		if err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return names, nil
}

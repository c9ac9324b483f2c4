package store

import (
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
)

// setName links a name to a model's folder. It does nothing if name is empty.
func (s *Store) setName(name string, d digest.Digest) error {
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
	tmp := filepath.Join(s.modelsDir, trashPrefix+"link") // only one exists at a time, because s.modelsLock is held
	os.Remove(tmp)
	if err := os.Symlink(target, tmp); err != nil {
		return err
	}
	if err := os.Rename(tmp, at); err != nil {
		return err
	}
	return disk.SyncDir(dir)
}

func (s *Store) removeNames(d digest.Digest) error {
	return s.removeNamesIf(func(target string) bool { return target == d.Encoded() })
}

// removeNamesIf removes a link if `drop` returns true for its target.
func (s *Store) removeNamesIf(drop func(dir string) bool) error {
	dir := filepath.Join(s.modelsDir, byName)
	names, err := os.ReadDir(dir)
	if err != nil {
		return err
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
	names := map[string]bool{}
	s.mu.Lock()
	if r := s.models[manifest]; r != nil && r.Name != "" {
		names[r.Name] = true
	}
	s.mu.Unlock()
	dir := filepath.Join(s.modelsDir, byName)
	links, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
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
		names[name] = true
	}
	return slices.Sorted(maps.Keys(names)), nil
}

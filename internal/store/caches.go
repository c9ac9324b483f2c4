package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// A cache shows a mounted model to the client of a model hub. It consists of hard links, because the kubelet binds a
// subPath without the mounts below it. Each volume has its own cache. Nothing is synced: no mount outlasts a reboot.

const (
	// CachesDir is the folder of caches in the folder of models. The name of each begins with its manifest's sha256.
	// Running Pods have them mounted, so the place must not change.
	CachesDir = byName + "/.caches"

	cacheNames   = "names.json" // a clientcache.Cache
	cacheContent = "cache"      // what Pods mount
)

// cacheSuffix ends the name of a volume's cache.
func cacheSuffix(volume string) string { return "-" + digest.FromString(volume).Encoded()[:32] }

// MakeCache returns a folder that shows a model as a cache. The model is pinned as Mounted, and volume is any name for
// its user. The folder is checked and repaired together with the model, until RemoveCache.
func (s *Store) MakeCache(ctx context.Context, manifest digest.Digest, volume string, c clientcache.Cache) (string, error) {
	if err := c.Validate(); err != nil {
		return "", err
	}
	c.Hints, c.Blobs, c.Notes = true, true, true
	s.cachesLock.Lock()
	defer s.cachesLock.Unlock()
	at := filepath.Join(s.modelsDir, CachesDir, manifest.Encoded()+cacheSuffix(volume))
	from, err := readModelFolder(ctx, s.ModelDir(manifest))
	if err == nil {
		err = s.writeCache(at, c, from)
	}
	if err != nil {
		return "", fmt.Errorf("model %s: show it as a cache: %w", manifest, err)
	}
	return filepath.Join(at, cacheContent), nil
}

// MoveCache makes the cache of a volume one of another model with the same files, which is pinned as Mounted. A mount
// follows the renamed folder, so the Pod notices nothing. moved is false if the volume has no cache yet.
func (s *Store) MoveCache(ctx context.Context, volume string, from, to digest.Digest) (moved bool, err error) {
	s.cachesLock.Lock()
	defer s.cachesLock.Unlock()
	old := filepath.Join(s.modelsDir, CachesDir, from.Encoded()+cacheSuffix(volume))
	at := filepath.Join(s.modelsDir, CachesDir, to.Encoded()+cacheSuffix(volume))
	c, ok := readCacheNames(old)
	if !ok {
		return false, nil
	}
	files, err := readModelFolder(ctx, s.ModelDir(to))
	if err == nil {
		err = os.Rename(old, at)
	}
	if err != nil {
		return false, err
	}
	return true, s.writeCache(at, c, files) // some links are named after the manifest
}

// RemoveCache removes the cache of a volume, if it has one.
func (s *Store) RemoveCache(volume string) error {
	suffix := cacheSuffix(volume)
	return s.eachCache(func(name string) bool { return strings.HasSuffix(name, suffix) }, disk.RemoveTree)
}

// RemoveOtherCaches removes all caches but those of these volumes.
func (s *Store) RemoveOtherCaches(volumes []string) error {
	return s.eachCache(func(name string) bool {
		return !slices.ContainsFunc(volumes, func(v string) bool { return strings.HasSuffix(name, cacheSuffix(v)) })
	}, disk.RemoveTree)
}

// eachCache calls visit for the caches whose names match, with s.cachesLock held. A file that disappears meanwhile is
// no error: the next check finds it.
func (s *Store) eachCache(matches func(name string) bool, visit func(at string) error) error {
	dir := filepath.Join(s.modelsDir, CachesDir)
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if err == nil && matches(e.Name()) {
			s.cachesLock.Lock()
			err = visit(filepath.Join(dir, e.Name()))
			s.cachesLock.Unlock()
		}
	}
	return ignoreMissing(err)
}

// checkCaches returns a *DamageError if a cache differs from its model's folder. With `repair`, it corrects the cache
// instead.
func (s *Store) checkCaches(ctx context.Context, manifest digest.Digest, repair bool) error {
	var from *modelFolder
	ofModel := func(name string) bool { return strings.HasPrefix(name, manifest.Encoded()) }
	return s.eachCache(ofModel, func(at string) (err error) {
		c, ok := readCacheNames(at)
		if !ok { // it was just removed, or is left from a power failure
			return nil
		}
		if from == nil {
			from, err = readModelFolder(ctx, s.ModelDir(manifest))
			if err != nil {
				return err
			}
		}
		err = from.compare(ctx, filepath.Join(at, cacheContent), from.asCache(c))
		if _, damaged := errors.AsType[*DamageError](err); damaged && repair {
			return s.writeCache(at, c, from)
		}
		return err
	})
}

func readCacheNames(at string) (c clientcache.Cache, ok bool) {
	err := disk.ReadJSON(filepath.Join(at, cacheNames), &c)
	return c, err == nil && c.Validate() == nil
}

// writeCache creates a cache. It repairs an existing one in place, because a Pod would not see a new folder.
func (s *Store) writeCache(at string, c clientcache.Cache, from *modelFolder) (err error) {
	names, err := json.Marshal(c)
	if err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(s.modelsDir, trashPrefix)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.RemoveTree(tmp)) }()
	err = errors.Join(
		os.Chmod(tmp, 0o755), os.MkdirAll(filepath.Dir(at), 0o755),
		os.WriteFile(filepath.Join(tmp, cacheNames), names, 0o444), from.link(filepath.Join(tmp, cacheContent), from.asCache(c)),
	)
	switch {
	case err != nil:
		return err
	case isFolder(at):
		return repairFolder(tmp, at)
	}
	return os.Rename(tmp, at)
}

// modelFolder is what the folder of a model contains now.
type modelFolder struct {
	dir   string
	files []clientcache.File
	stats listing
}

func readModelFolder(ctx context.Context, dir string) (*modelFolder, error) {
	m := &modelFolder{dir: dir, stats: listing{}}
	return m, filepath.WalkDir(dir, func(at string, e fs.DirEntry, err error) error {
		err = errors.Join(err, ctx.Err())
		if err != nil || at == dir {
			return err
		}
		name := at[len(dir)+1:]
		m.stats[name], err = statPath(at)
		m.files = append(m.files, clientcache.File{Path: name, Size: m.stats[name].size, IsDir: e.IsDir()})
		return err
	})
}

func (m *modelFolder) asCache(c clientcache.Cache) clientcache.Layout {
	return c.Layout(filepath.Base(m.dir), m.files)
}

// link creates a layout in the new folder dir. Everybody can read it, whatever the umask is.
func (m *modelFolder) link(dir string, layout clientcache.Layout) error {
	var folders []string
	for _, name := range slices.Sorted(maps.Keys(layout)) { // parents first
		var err error
		switch at, e := filepath.Join(dir, name), layout[name]; e.Kind {
		case clientcache.Folder:
			folders, err = append(folders, at), os.Mkdir(at, 0o755)
		case clientcache.ModelFile:
			err = os.Link(filepath.Join(m.dir, e.Value), at)
		case clientcache.Text:
			err = errors.Join(os.WriteFile(at, []byte(e.Value), 0o444), os.Chmod(at, 0o444))
		case clientcache.Symlink:
			err = os.Symlink(e.Value, at)
		}
		if err != nil {
			return err
		}
	}
	for _, at := range folders {
		if err := os.Chmod(at, 0o555); err != nil {
			return err
		}
	}
	return nil
}

// compare returns a *DamageError if dir is not what link would create.
func (m *modelFolder) compare(ctx context.Context, dir string, layout clientcache.Layout) error {
	want := listing{}
	for name, e := range layout {
		switch e.Kind {
		case clientcache.Folder:
			want[name] = readOnlyDir
		case clientcache.ModelFile:
			want[name] = m.stats[e.Value]
		case clientcache.Text, clientcache.Symlink:
			is, right := statOwnEntry(filepath.Join(dir, name), e)
			if !right {
				return &DamageError{File: name, Problem: "is missing or has changed"}
			}
			is.mode |= 0o444
			want[name] = is
		}
	}
	return want.compare(ctx, dir)
}

// statOwnEntry also reports whether a text or a symbolic link has its value.
func statOwnEntry(at string, e clientcache.Entry) (is fileStat, right bool) {
	is, err := statPath(at)
	switch {
	case err == nil && e.Kind == clientcache.Symlink:
		target, err := os.Readlink(at)
		return is, err == nil && target == e.Value
	case err == nil && is.kind() == unix.S_IFREG && is.size == int64(len(e.Value)):
		text, err := os.ReadFile(at)
		return is, err == nil && string(text) == e.Value
	}
	return is, false
}

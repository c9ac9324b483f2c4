package folder

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model/choice"
)

// downloads returns the notes that Hugging Face's client has left about the folder, one in it, or one
// above it.
func (s *Source) downloads() (all []choice.Download) {
	if s.single.name != "" {
		return nil
	}
	s.mu.Lock()
	inside := slices.Compact(slices.Sorted(slices.Values(s.downloadRoots)))
	s.mu.Unlock()
	for _, dir := range inside {
		if d, ok := s.localDownload(filepath.Join(s.root, dir)); ok {
			d.Dir = dir
			all = append(all, d)
		}
	}
	for dir := s.root; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		d, ok := s.cachedDownload(dir)
		if !ok && dir != s.root {
			d, ok = s.localDownload(dir)
		}
		if ok {
			part, _ := below(dir, s.root)
			d.Part = filepath.ToSlash(part)
			return append(all, d)
		}
	}
	return all
}

// localDownload reads the notes of `hf download --local-dir`.
func (s *Source) localDownload(dir string) (choice.Download, bool) {
	notes := filepath.Join(dir, choice.HuggingFaceNotes)
	if !s.mayReadFolder(notes) {
		return choice.Download{}, false
	}
	d := choice.Download{Dir: ".", Part: ".", Open: openNote(notes)}
	for _, kind := range []string{"download", "trees"} {
		if !s.mayReadFolder(filepath.Join(notes, kind)) {
			continue
		}
		_ = fs.WalkDir(os.DirFS(notes), kind, func(note string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() { // the model itself may still be readable
				d.Notes = append(d.Notes, note)
			}
			return nil
		})
	}
	return d, len(d.Notes) > 0
}

// cachedDownload reads the notes about a snapshot in the client's cache.
func (s *Source) cachedDownload(snapshot string) (choice.Download, bool) {
	cache, list := filepath.Dir(filepath.Dir(snapshot)), "trees/"+filepath.Base(snapshot)+".json"
	if filepath.Base(filepath.Dir(snapshot)) != "snapshots" || !s.mayReadFolder(cache) || !exists(cache, list) {
		return choice.Download{}, false
	}
	d := choice.Download{Dir: ".", Notes: []string{list}, Open: openNote(cache), UnfinishedBlobs: map[string]bool{}}
	for _, lock := range s.abandonedLocks(cache) {
		d.UnfinishedBlobs[strings.TrimSuffix(filepath.Base(lock), ".lock")] = true
	}
	for _, name := range s.hubCache.unfinished() { // a copy of the cache may lack the locks
		if blob, _, _ := strings.Cut(name, "."); !exists(cache, "blobs", blob) {
			d.UnfinishedBlobs[blob] = true
		}
	}
	return d, true
}

// abandonedLocks returns the paths of the locks whose blobs the cache of a model lacks.
func (s *Source) abandonedLocks(cache string) (paths []string) {
	dir := filepath.Join(filepath.Dir(cache), ".locks", filepath.Base(cache))
	if !s.mayReadFolder(dir) {
		return nil
	}
	locks, _ := os.ReadDir(dir) // the model itself may still be readable
	for _, lock := range locks {
		if blob, ok := strings.CutSuffix(lock.Name(), ".lock"); ok && !exists(cache, "blobs", blob) {
			paths = append(paths, filepath.Join(dir, lock.Name()))
		}
	}
	return paths
}

// abandonedLargeLocks returns the locks of the large files that a snapshot's cache lacks, unless the
// snapshot has a list, which tells their names. Libraries that fetch single files write none.
func (s *Source) abandonedLargeLocks() []string {
	if _, hasList := s.cachedDownload(s.root); hasList {
		return nil
	}
	return slices.DeleteFunc(s.abandonedLocks(filepath.Dir(filepath.Dir(s.root))), func(lock string) bool {
		return !sha256Name.MatchString(strings.TrimSuffix(filepath.Base(lock), ".lock"))
	})
}

func (s *Source) mayReadFolder(dir string) bool {
	abs, _ := filepath.EvalSymlinks(dir)
	return isDir(abs) && s.allows(abs)
}

func openNote(dir string) func(context.Context, string) (io.ReadCloser, error) {
	return func(_ context.Context, note string) (io.ReadCloser, error) {
		return listedFile{base: dir, name: note}.open()
	}
}

func exists(parts ...string) bool {
	_, err := os.Lstat(filepath.Join(parts...))
	return err == nil
}

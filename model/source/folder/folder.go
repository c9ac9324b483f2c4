// Package folder is the source for models in a folder of this machine: a download, a git clone, a
// mounted volume, or a model in the cache of Hugging Face's client. It implements publish.Source.
//
// A file that changes while it is packed is noticed: its identity (size, times and inode) is compared
// after each read. The checksums of packed files are kept, so that packing the next version reads
// only the files that changed.
package folder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/source"
)

// Config says how a folder is read. The zero value is usable.
type Config struct {
	// Files chooses among the files.
	Files source.Globs
	// StateDir is where the checksums of files are kept between runs. If it is empty, they are not
	// kept, and the next run reads all files again.
	StateDir string
	// Log may be nil.
	Log *slog.Logger
}

// Source is a folder. Files that tools keep there for themselves are left out. Symbolic links are
// followed if they lead to a file in the folder, or from a snapshot in Hugging Face's cache to that
// cache.
type Source struct {
	root      string // absolute, without links
	hubCache  hubCache
	files     source.Globs
	checksums *checksumCache
	log       *slog.Logger
	bytesRead atomic.Int64

	mu     sync.Mutex
	listed map[string]listedFile // by path
}

// listedFile is a file as List found it.
type listedFile struct {
	identity
	// base is the folder in which the file is opened, name its path there.
	base, name string
}

// Open opens the folder root. It reads no files.
func Open(root string, cfg Config) (*Source, error) {
	abs, err := filepath.Abs(root)
	if err == nil {
		abs, err = filepath.EvalSymlinks(abs)
	}
	if err != nil {
		return nil, fmt.Errorf("model directory: %w", err)
	}
	if info, err := os.Stat(abs); err != nil || !info.IsDir() {
		return nil, fmt.Errorf("model directory %s is not a directory", root)
	}
	if err := cfg.Files.Check(); err != nil {
		return nil, err
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	abs, hub, err := openHubCache(abs)
	if err != nil {
		return nil, err
	}
	return &Source{
		root: abs, hubCache: hub, files: cfg.Files, log: cfg.Log,
		checksums: openChecksumCache(cfg.StateDir, abs, cfg.Log), listed: make(map[string]listedFile),
	}, nil
}

// String names the folder.
func (s *Source) String() string { return "directory " + s.root }

// BytesRead returns how many bytes of the files were read so far.
func (s *Source) BytesRead() int64 { return s.bytesRead.Load() }

// toolFiles are files and folders that tools keep next to a model's files: git (with the passwords
// of its remotes), environment files (with other secrets), the clients of Hugging Face and
// ModelScope, and macOS.
var toolFiles = map[string]bool{
	".git": true, ".cache": true, ".env": true, ".mdl": true, ".msc": true, ".mv": true, "._____temp": true, ".DS_Store": true,
}

// found is what a walk through the folder finds.
type found struct {
	files    []model.File    // those that the patterns choose
	all      []string        // the paths of all files
	skipped  []string        // the paths of toolFiles
	emptyDir map[string]bool // folders without any file
}

// List implements publish.Source. If it finds a link that leads out of the folder, a link to a folder, or a special
// file such as a pipe, it returns an error that names the file.
func (s *Source) List(ctx context.Context) ([]model.File, error) {
	f := found{emptyDir: map[string]bool{}}
	err := filepath.WalkDir(s.root, func(name string, entry fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		rel, err := filepath.Rel(s.root, name)
		if err != nil || rel == "." {
			return err
		}
		return s.addToList(&f, rel, entry)
	})
	if err != nil {
		return nil, err
	}
	s.logLeftOut(f)
	return f.files, nil
}

// addToList adds the file or folder rel, a path below the root, to f.
func (s *Source) addToList(f *found, rel string, entry fs.DirEntry) error {
	slashed := filepath.ToSlash(rel)
	switch {
	case toolFiles[entry.Name()]:
		f.skipped = append(f.skipped, slashed)
		if entry.IsDir() {
			return filepath.SkipDir
		}
		return nil
	case entry.IsDir():
		f.emptyDir[slashed] = true // until a file is found in it
		return nil
	}
	for dir := path.Dir(slashed); f.emptyDir[dir]; dir = path.Dir(dir) {
		delete(f.emptyDir, dir)
	}
	if f.all = append(f.all, slashed); !s.files.Match(slashed) {
		return nil
	}
	file, err := s.describeFile(rel, entry)
	if err != nil {
		return fmt.Errorf("model file %q: %w", rel, err)
	}
	f.files = append(f.files, file)
	return nil
}

// logLeftOut logs what will not be in the image although the user may expect it.
func (s *Source) logLeftOut(f found) {
	if len(f.skipped) > 0 {
		s.log.Info("files that tools keep for themselves are left out", "names", strings.Join(f.skipped, ", "))
	}
	for _, pattern := range s.files.Unused(f.all) {
		s.log.Warn("a pattern matches no file", "pattern", pattern)
	}
	// Only warn: the cache holds the files of all revisions, so this revision may still be complete.
	if left, err := findUnfinished(s.hubCache.blobs); err == nil && len(left) > 0 {
		s.log.Warn("the cache holds unfinished downloads: check that the model is complete", "files", len(left), "first", left[0])
	}
	for dir := range f.emptyDir {
		s.log.Warn("an empty directory is left out, because an image holds only files", "dir", dir)
	}
}

// describeFile describes the file rel, and remembers it for Open.
func (s *Source) describeFile(rel string, entry fs.DirEntry) (model.File, error) {
	at := listedFile{base: s.root, name: rel}
	blob := ""
	if entry.Type()&fs.ModeSymlink != 0 {
		target, err := filepath.EvalSymlinks(filepath.Join(s.root, rel))
		if err != nil {
			return model.File{}, err
		}
		if name, ok := s.hubCache.blobName(target); ok {
			at, blob = listedFile{base: s.hubCache.blobs, name: name}, name
		} else if !strings.HasPrefix(target, s.root+string(filepath.Separator)) {
			return model.File{}, fmt.Errorf("is a link out of the model's directory, to %s: replace it by a copy of the file, or exclude it", target)
		}
	}
	info, err := os.Stat(filepath.Join(at.base, at.name))
	if err != nil {
		return model.File{}, err
	}
	if !info.Mode().IsRegular() {
		return model.File{}, fmt.Errorf("is not a regular file (%s)", info.Mode().Type())
	}
	slashed := filepath.ToSlash(rel)
	at.identity = identityOf(info)
	s.mu.Lock()
	s.listed[slashed] = at
	s.mu.Unlock()
	checksum := blobChecksum(blob)
	if checksum == "" {
		checksum = s.checksums.get(slashed, at.identity)
	}
	return model.File{
		Path: slashed, Size: at.Size, Checksum: checksum,
		Revision: fmt.Sprintf("%d-%d-%d-%d", at.Inode, at.Size, at.MTime, at.CTime),
	}, nil
}

// Unfinished returns the downloads into this folder that Hugging Face's client has not completed.
// The model lacks these files.
func (s *Source) Unfinished() ([]string, error) {
	return findUnfinished(filepath.Join(s.root, ".cache", "huggingface", "download"))
}

// Open implements publish.Source. Its errors wrap source.ErrChanged if the file is not the one that
// was listed.
func (s *Source) Open(_ context.Context, name string, offset int64) (io.ReadCloser, error) {
	s.mu.Lock()
	at, ok := s.listed[name]
	s.mu.Unlock()
	if !ok {
		return nil, fmt.Errorf("model file %q was not listed", name)
	}
	// os.Root refuses a link out of the folder that was created after List.
	root, err := os.OpenRoot(at.base)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	f, err := root.OpenFile(at.name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("model file %q: %w", name, err)
	}
	r := &fileReader{File: f, source: s, name: name, id: at.identity}
	if err := r.checkUnchanged(); err != nil {
		f.Close()
		return nil, err
	}
	if _, err := f.Seek(offset, io.SeekStart); err != nil {
		f.Close()
		return nil, fmt.Errorf("model file %q: %w", name, err)
	}
	return r, nil
}

// KeepChecksums implements publish.ChecksumKeeper.
func (s *Source) KeepChecksums(sums map[string]digest.Digest) {
	changed := false
	for name, sum := range sums {
		s.mu.Lock()
		at, ok := s.listed[name]
		s.mu.Unlock()
		if ok && s.checksums.put(name, at.identity, sum) {
			changed = true
		}
	}
	if !changed {
		return
	}
	if err := s.checksums.save(); err != nil {
		s.log.Warn("the checksums of files cannot be kept: the next version will read all files again", "error", err)
	}
}

// fileReader checks after every read that the file is still the one that was listed. So all bytes up
// to io.EOF are of one version, and a change is noticed when it happens.
type fileReader struct {
	*os.File
	source *Source
	name   string
	id     identity
}

// Read implements io.Reader.
func (r *fileReader) Read(p []byte) (int, error) {
	n, err := r.File.Read(p)
	r.source.bytesRead.Add(int64(n))
	if err == nil || err == io.EOF {
		if changed := r.checkUnchanged(); changed != nil {
			return n, changed
		}
	}
	return n, err
}

func (r *fileReader) checkUnchanged() error {
	info, err := r.File.Stat()
	if err != nil {
		return fmt.Errorf("model file %q: %w", r.name, err)
	}
	if identityOf(info) != r.id || !info.Mode().IsRegular() {
		return fmt.Errorf("model file %q: %w", r.name, source.ErrChanged)
	}
	return nil
}

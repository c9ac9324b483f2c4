// Package folder is the source for models in a folder of this machine: a download, a git clone, a
// mounted volume, or a model in the cache of Hugging Face's client. It implements publish.Source.
//
// A file that changes while it is packed is noticed: its identity (size, times and inode) is compared
// after each read. The checksums of packed files are kept, so that packing the next version reads
// only the files that changed.
package folder

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Config says how a folder is read. The zero value is usable.
type Config struct {
	// Files chooses among the files.
	Files source.Globs
	// StateDir is where the checksums of files are kept between runs. If it is empty, they are not
	// kept, and the next run reads all files again.
	StateDir string
	// Within is a folder out of which no link may lead, not even to Hugging Face's cache: the mount
	// point of a volume. It is absolute and contains no links. "" sets no such limit.
	Within string
	// Log may be nil.
	Log *slog.Logger
}

// outcome gives a Source the methods Advice and LeftOut.
type outcome = choice.Outcome

// Source is a folder, or one file. Files that tools keep there for themselves are left out. Symbolic
// links are followed if they stay in the folder, or lead from a snapshot in Hugging Face's cache to
// a file of that cache.
type Source struct {
	outcome
	root  string // absolute, without links
	named string // what the user has named: absolute, with its links
	// rootIsNew means that model.Rules2 have another root.
	rootIsNew bool
	// single is set if the model is one file: its name in the model, and its absolute path in root.
	single    struct{ name, abs string }
	within    string
	hubCache  hubCache
	globs     source.Globs
	checksums *checksumCache
	log       *slog.Logger
	bytesRead atomic.Int64

	warnedOfChecksums atomic.Bool

	mu            sync.Mutex            // guards the results of List
	listed        map[string]listedFile // by path
	lastChoice    *choice.Choice
	downloadRoots []string // folders of the model into which a client may have downloaded
	warnings      []string
	dropped       []string
}

// listedFile is a file as List found it.
type listedFile struct {
	identity
	// base is the folder in which the file is opened, name its path there.
	base, name  string
	hasChecksum bool
}

// Open opens root, which is a folder or a single file. It reads no files.
func Open(root string, cfg Config) (*Source, error) {
	if err := cfg.Files.Check(); err != nil {
		return nil, err
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s := &Source{within: cfg.Within, globs: cfg.Files, log: cfg.Log, lastChoice: choice.ForFolder(cfg.Files)}
	if err := s.findRoot(root); err != nil {
		return nil, fmt.Errorf("model directory: %w", err)
	}
	if !s.allows(s.root) {
		return nil, fmt.Errorf("%s leads through a link out of %s: name a folder in it", root, s.within)
	}
	s.hubCache = findHubCache(s.root, s.allows)
	s.checksums = newChecksumCache(cfg.StateDir, s.root, cfg.Log)
	return s, nil
}

// findRoot sets root and single for the path that the user has named.
func (s *Source) findRoot(name string) error {
	abs, err := filepath.Abs(name)
	if err != nil {
		return err
	}
	s.named = abs
	target, err := filepath.EvalSymlinks(abs)
	if err != nil {
		return err
	}
	if isDir(target) {
		s.root, err = snapshotOf(target, s.globs.Rules)
		byRules2, _ := snapshotOf(target, model.Rules2)
		s.rootIsNew = s.globs.Rules != model.Rules1 && s.root != byRules2
		return err
	}
	dir, err := filepath.EvalSymlinks(filepath.Dir(abs))
	if err != nil {
		return err
	}
	s.single.name, s.single.abs = filepath.Base(abs), target
	if findHubCache(dir, s.allows) != (hubCache{}) { // the link tells the checksum
		s.single.abs = filepath.Join(dir, s.single.name)
	}
	s.root = filepath.Dir(s.single.abs)
	return nil
}

// ChangedByRules says how the listed files differ from those of model.Rules2. It is "" if they do not.
func (s *Source) ChangedByRules() string {
	if s.rootIsNew {
		return "take only the snapshot in ModelScope's cache"
	}
	return s.outcome.ChangedByRules()
}

// allows reports whether an absolute path without links lies in Config.Within.
func (s *Source) allows(abs string) bool {
	_, inside := below(s.within, abs)
	return inside || s.within == ""
}

// String names the folder.
func (s *Source) String() string { return "directory " + s.root }

// Origins returns the absolute paths of a listed file, before and after links, for
// publish.CheckLogins.
func (s *Source) Origins(name string) []string {
	s.mu.Lock()
	at := s.listed[name]
	s.mu.Unlock()
	named := s.named
	if s.single.name == "" {
		named = filepath.Join(named, name)
	}
	target := filepath.Join(at.base, at.name)
	return slices.Compact([]string{filepath.ToSlash(named), filepath.ToSlash(target)})
}

// BytesRead returns how many bytes were read so far from the results of Open.
func (s *Source) BytesRead() int64 { return s.bytesRead.Load() }

// Open implements publish.Source. Its errors wrap source.ErrChanged if the file is not the one that
// was listed.
func (s *Source) Open(
	_ context.Context, name string, offset int64, _ readahead.Caller,
) (io.ReadCloser, error) {
	return s.openFile(name, offset, &s.bytesRead)
}

// OpenHead opens a file for publish.Check. BytesRead does not count its bytes.
func (s *Source) OpenHead(_ context.Context, name string) (io.ReadCloser, error) {
	return s.openFile(name, 0, new(atomic.Int64))
}

func (s *Source) openFile(name string, offset int64, counter *atomic.Int64) (io.ReadCloser, error) {
	s.mu.Lock()
	at, ok := s.listed[name]
	s.mu.Unlock()
	if !ok {
		return nil, fmt.Errorf("model file %q was not listed", name)
	}
	f, err := at.open()
	if err != nil {
		return nil, fmt.Errorf("model file %q: %w", name, err)
	}
	r := &fileReader{File: f, counter: counter, name: name, id: at.identity}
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

func (at listedFile) open() (*os.File, error) {
	// os.Root refuses a link out of the folder that was created after List.
	root, err := os.OpenRoot(at.base)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return root.OpenFile(at.name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

// KeepChecksums implements publish.ChecksumKeeper.
func (s *Source) KeepChecksums(sums map[string]digest.Digest) {
	err := s.checksums.add(func(yield func(string, cachedChecksum) bool) {
		for name, sum := range sums {
			s.mu.Lock()
			at, ok := s.listed[name]
			s.mu.Unlock()
			if ok && !at.hasChecksum && at.isReliable() && !yield(name, cachedChecksum{at.identity, sum}) {
				return
			}
		}
	})
	if err != nil && !s.warnedOfChecksums.Swap(true) {
		s.log.Warn("the checksums of files cannot be kept: the next version will read all files again", "error", err)
	}
}

// fileReader checks after every read that the file is still the one that was listed. So all bytes up
// to io.EOF are of one version, and a change is noticed when it happens.
type fileReader struct {
	*os.File
	counter *atomic.Int64
	name    string
	id      identity
}

// Read implements io.Reader.
func (r *fileReader) Read(p []byte) (int, error) {
	n, err := r.File.Read(p)
	r.counter.Add(int64(n))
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

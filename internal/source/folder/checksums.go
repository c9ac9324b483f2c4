package folder

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk/format"
)

// identity tells two versions of a file apart without reading it.
type identity struct {
	Size  int64  `json:"size"`
	MTime int64  `json:"mtime"` // nanoseconds since 1970
	Inode uint64 `json:"inode"`
	CTime int64  `json:"ctime"` // nanoseconds since 1970; it also changes when a program sets MTime back
}

// checksumCache keeps the sha256 of files between runs, in a file per folder. The file is a sequence
// of JSON objects that map paths to checksums, and later entries replace earlier ones. So a finished
// layer costs only the entries of its own files.
type checksumCache struct {
	file string // "" if nothing is kept
	log  *slog.Logger
}

type cachedChecksum struct {
	identity
	SHA256 digest.Digest `json:"sha256"`
}

// checksumFormat is the version of the folder with these files.
var checksumFormat = format.Marker{Name: format.File, Version: 1}

func newChecksumCache(stateDir, root string, log *slog.Logger) *checksumCache {
	c := &checksumCache{log: log}
	if stateDir == "" {
		return c
	}
	dir := filepath.Join(stateDir, "checksums")
	if err := checksumFormat.Check(dir); errors.Is(err, format.ErrNewer) { // add reports other errors
		log.Warn("the saved checksums of files are not used: all files will be read", "error", err)
		return c
	}
	c.file = filepath.Join(dir, digest.FromString(root).Encoded()+".json")
	return c
}

// load returns the checksums that can be read, by path. It writes the file anew if it is damaged, or
// if most entries were replaced.
func (c *checksumCache) load() map[string]cachedChecksum {
	f, err := os.Open(c.file)
	if err != nil {
		return nil // there are none yet, or add will fail too
	}
	sums, objects := map[string]cachedChecksum{}, 0
	for d := json.NewDecoder(bufio.NewReader(f)); err == nil; objects++ {
		err = d.Decode(&sums)
	}
	f.Close()
	maps.DeleteFunc(sums, func(_ string, e cachedChecksum) bool { return e.SHA256.Validate() != nil })
	damaged := !errors.Is(err, io.EOF)
	if damaged {
		c.log.Warn("some checksums of files cannot be read: these files will be read again", "error", err)
	}
	if (damaged || objects > 2*len(sums)+1) && os.Remove(c.file) == nil {
		_ = c.add(maps.All(sums)) // a lost checksum only costs time
	}
	return sums
}

// isReliable reports whether every later change of the file will change its identity.
func (id identity) isReliable() bool {
	modified := time.Unix(0, max(id.MTime, id.CTime))
	// On Windows, which gives no inode, size and time do not identify a version.
	return id.Inode != 0 && time.Since(modified) >= minAge(modified)
}

// minAge returns how long ago a file must have been modified for its checksum to be kept. Two writes
// within one tick of the file system's clock leave the same times, so the second one would not be
// noticed (git calls this "racy git"). Linux file systems have ticks of at most 10 ms, some network
// file systems of a second.
func minAge(modified time.Time) time.Duration {
	if modified.Nanosecond() == 0 {
		return 2 * time.Second
	}
	return 20 * time.Millisecond
}

// add appends entries to the file. Each is one write, so that two pushes do not mix their lines.
func (c *checksumCache) add(entries iter.Seq2[string, cachedChecksum]) error {
	if c.file == "" {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(c.file), 0o755); err != nil {
		return err
	}
	if err := checksumFormat.Claim(filepath.Dir(c.file)); err != nil {
		return err
	}
	f, err := os.OpenFile(c.file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	lines := json.NewEncoder(f)
	for name, entry := range entries {
		if err = lines.Encode(map[string]cachedChecksum{name: entry}); err != nil {
			break
		}
	}
	return errors.Join(err, f.Close())
}

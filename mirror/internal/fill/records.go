package fill

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/internal/background"
)

// maxUnwritten is how many records wait for the disk: at most 16 MiB. Further ones are dropped.
const maxUnwritten = 1024

// recordFile names a file of records about a blob. Record i is at i times the length of a record. It is a checksum and
// then the content.
type recordFile struct {
	blob store.Key
	kind string
}

// record is a place in a recordFile.
type record struct {
	recordFile
	blobSize int64
	i        int
	length   int // of the content
}

func (r record) offset() int64 { return int64(r.i) * int64(sha256.Size+r.length) }

// checksum also covers the place. A record that ends up elsewhere must not prove that another host has sent a blob.
func (r record) checksum(content []byte) []byte {
	sum := sha256.New()
	fmt.Fprintf(sum, "%s %s %s %d %d\n", r.blob.Scope, r.blob.Digest, r.kind, r.blobSize, r.i)
	sum.Write(content)
	return sum.Sum(nil)
}

type unwrittenRecord struct {
	record
	content []byte
}

// records keeps small records about blobs in the files HOST/DIGEST.KIND. Any record may be lost, but none is read wrong.
//
// They are written in the background and never synced. background.Files would sync each, so it would fall behind on
// a busy disk, and finally make the transfer wait.
type records struct {
	dir    string
	log    *slog.Logger
	runner *background.Runner

	changing sync.Mutex // held during a write or a removal, so that a write does not bring back what was removed
	failing  bool       // the last write has failed; guarded by changing

	mu        sync.Mutex
	unwritten []unwrittenRecord
	ignored   map[recordFile]bool // the disk has refused to remove them
}

func (s *records) path(f recordFile) string {
	return filepath.Join(s.dir, url.PathEscape(f.blob.Scope), f.blob.Digest.Encoded()+"."+f.kind)
}

// save writes a record soon. It never waits for the disk.
func (s *records) save(r record, content []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unwritten) >= maxUnwritten {
		return
	}
	s.unwritten = append(s.unwritten, unwrittenRecord{r, content})
	if len(s.unwritten) == 1 {
		s.runner.Start(func(context.Context) { s.flush() })
	}
}

// flush returns when nothing is left to write.
func (s *records) flush() {
	for s.writeNext() {
	}
}

// writeNext writes the oldest unwritten record, and reports whether there was one.
func (s *records) writeNext() bool {
	s.changing.Lock()
	defer s.changing.Unlock()
	s.mu.Lock()
	if len(s.unwritten) == 0 {
		s.mu.Unlock()
		return false
	}
	r := s.unwritten[0]
	s.unwritten = slices.Delete(s.unwritten, 0, 1)
	s.mu.Unlock()
	err := writeAt(s.path(r.recordFile), append(r.checksum(r.content), r.content...), r.offset())
	if err != nil && !s.failing {
		s.log.Warn("cannot save the progress of a draft; its source has to send more after a restart", slog.Any("error", err))
	}
	s.failing = err != nil
	return true
}

func writeAt(name string, content []byte, off int64) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(content, off)
	return errors.Join(err, file.Close())
}

// exists reports whether a file may have records.
func (s *records) exists(f recordFile) bool {
	s.mu.Lock()
	ignored := s.ignored[f]
	s.mu.Unlock()
	_, err := os.Stat(s.path(f))
	return err == nil && !ignored
}

// read returns the content of a record, or nil if it is missing or damaged.
func (s *records) read(r record) []byte {
	if !s.exists(r.recordFile) {
		return nil
	}
	file, err := os.Open(s.path(r.recordFile))
	if err != nil {
		return nil
	}
	defer file.Close()
	raw := make([]byte, sha256.Size+r.length)
	sum, content := raw[:sha256.Size], raw[sha256.Size:]
	if _, err := file.ReadAt(raw, r.offset()); err != nil || !bytes.Equal(sum, r.checksum(content)) {
		return nil
	}
	return content
}

// remove removes a file. After an error, it is gone for read all the same: a wrong record would fail each new attempt.
func (s *records) remove(f recordFile) {
	s.changing.Lock()
	defer s.changing.Unlock()
	err := disk.Remove(s.path(f))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unwritten = slices.DeleteFunc(s.unwritten, func(r unwrittenRecord) bool { return r.recordFile == f })
	if err != nil {
		s.ignored[f] = true
	}
}

// removeHosts removes the records of all hosts for which isGone is true.
func (s *records) removeHosts(isGone func(host string) bool) error {
	s.mu.Lock()
	maps.DeleteFunc(s.ignored, func(f recordFile, _ bool) bool { return isGone(f.blob.Scope) })
	s.mu.Unlock()
	folders, err := os.ReadDir(s.dir)
	err = disk.IgnoreMissing(err)
	for _, folder := range folders {
		if host, _ := url.PathUnescape(folder.Name()); isGone(host) {
			s.changing.Lock()
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, folder.Name())))
			s.changing.Unlock()
		}
	}
	return err
}

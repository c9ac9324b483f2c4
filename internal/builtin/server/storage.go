package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/distribution/distribution/v3/registry/storage/driver/filesystem"

	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
	"github.com/shoal-project/shoal/internal/disk/format"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

var marker = format.Marker{Name: format.File, Version: 1}

// space is the room in a volume or a bucket. full and advice are parts of a refusal.
type space struct {
	room   func() (int64, error)
	full   string
	advice func() string
}

// openVolume sets s.layout and s.app.
func (s *Server) openVolume(ctx context.Context) (_ space, err error) {
	dir := s.cfg.Dir
	if err := errors.Join(os.MkdirAll(dir, 0o755), marker.Claim(dir)); err != nil {
		return space{}, err
	}
	if s.layout.files, err = filesystem.FromParameters(map[string]any{"rootdirectory": dir}); err != nil {
		return space{}, err
	}
	s.app, err = distributionapp.NewWritingBehind(ctx, dir, s.layout.files)
	return space{s.cfg.Room, "its disk is full", func() string {
		return "raise the Helm value registry.storage.size" +
			" (on the disk of a node, set registry.storage.className), lower registry.keepFree"
	}}, err
}

// openBucket is openVolume for a bucket.
func (s *Server) openBucket(ctx context.Context) (space, error) {
	b, err := bucketstore.Open(ctx, *s.cfg.Bucket, marker.Version)
	if err != nil {
		return space{}, err
	}
	if err := b.TryStore(ctx); err != nil {
		if !b.HadImages() {
			return space{}, fmt.Errorf("check %s: %w", s.cfg.Bucket.URL, err)
		}
		// A refusal would make the images unreadable, which may be the only copies.
		s.cfg.Log.ErrorContext(ctx, "uploads to the bucket may fail", "error", err)
	}
	if dir := s.cfg.Dir; dir != "" {
		if err := errors.Join(os.MkdirAll(dir, 0o755), marker.Check(dir)); err != nil { // it may be new
			return space{}, err
		}
		s.cfg.Log.InfoContext(ctx, "copying the volume to the bucket")
		if err := b.CopyVolume(ctx, dir); err != nil {
			return space{}, fmt.Errorf("copy %s to the bucket: %w", dir, err)
		}
	}
	s.layout = layout{files: b, bucket: b}
	s.app, err = distributionapp.NewWithDriver(ctx, b)
	return space{b.Room, "its bucket is full", func() string {
		return s.kept.advice() + "raise the Helm value registry.bucket.limit (--bucket-limit)"
	}}, err
}

// sendBlob sends a blob from its file. If it cannot, it writes nothing, and distribution says why. distribution itself
// takes 4 MiB of memory for each request, and mirrors and copies read many ranges at once.
func (s *Server) sendBlob(w http.ResponseWriter, r *http.Request, to target) (sent bool) {
	ctx, name := r.Context(), s.layout.blob(to.blob)
	// For several ranges, ServeContent reads in a goroutine that may outlast it.
	if strings.Contains(r.Header.Get("Range"), ",") || !s.layout.hasLayer(ctx, to.repository, to.blob) {
		return false
	}
	info, err := s.layout.files.Stat(ctx, name)
	if err != nil || info.IsDir() {
		return false
	}
	var file io.ReadCloser // opened at the start of the range, and read in order
	read := func(p []byte, offset int64) (n int, err error) {
		if file == nil {
			if file, err = s.layout.files.Reader(ctx, name, offset); err != nil {
				return 0, err
			}
		}
		return io.ReadFull(file, p)
	}
	pullapi.HeadBlob(w, to.blob, info.Size()) // only sets headers; ServeContent corrects the length of a range
	http.ServeContent(batchingWriter{w, tlsbatch.Writer(ctx, w)}, r, "", time.Time{}, io.NewSectionReader(readerAt(read), 0, info.Size()))
	if file != nil {
		file.Close()
	}
	return true
}

// batchingWriter sends the body of http.ServeContent with few system calls.
type batchingWriter struct {
	http.ResponseWriter
	body io.Writer // of tlsbatch
}

// ReadFrom implements io.ReaderFrom.
func (w batchingWriter) ReadFrom(r io.Reader) (int64, error) { return tlsbatch.Copy(w.body, r) }

type readerAt func(p []byte, offset int64) (int, error)

// ReadAt implements io.ReaderAt.
func (f readerAt) ReadAt(p []byte, offset int64) (int, error) { return f(p, offset) }

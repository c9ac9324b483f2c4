package bucket

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/model/source"
	"github.com/shoal-project/shoal/model/source/remote"
)

// Open implements publish.Source. Package remote reads several ranges ahead, until ctx ends or the
// file is closed. Read returns an *Error or ctx's error. The *Error wraps source.ErrChanged if the
// object is no longer the one that was listed.
func (s *Source) Open(ctx context.Context, path string, offset int64) (io.ReadCloser, error) {
	return s.openWith(ctx, path, offset, s.cfg.Open)
}

// OpenHead opens a file for publish.Check. It does not read ahead.
func (s *Source) OpenHead(ctx context.Context, path string) (io.ReadCloser, error) {
	return s.openWith(ctx, path, 0, s.cfg.OpenHead)
}

type openFunc = func(context.Context, remote.File, int64) io.ReadCloser

func (s *Source) openWith(ctx context.Context, path string, offset int64, open openFunc) (io.ReadCloser, error) {
	s.mu.Lock()
	o, ok := s.listed[path]
	s.mu.Unlock()
	switch {
	case !ok:
		return nil, fmt.Errorf("%s was not listed", s.objectName(s.prefix+path))
	case offset < 0 || offset > o.Size:
		return nil, fmt.Errorf("%s has %d bytes, none at %d", s.objectName(o.Key), o.Size, offset)
	case offset == o.Size: // no bytes are left to read, so nothing else would notice a change
		if err := s.checkObject(ctx, &o); err != nil {
			return nil, err
		}
		return io.NopCloser(strings.NewReader("")), nil
	}
	return open(ctx, remote.File{
		Name: o.Key, Size: o.Size, Errors: storeErrors{s},
		Request: func(ctx context.Context, offset int64, n int) (io.ReadCloser, error) {
			answer, err := s.store.Get(ctx, o, offset, int64(n))
			if err != nil {
				return nil, err
			}
			if o.Size <= int64(s.cfg.RangeBytes) && o.isWhole(answer) {
				_, err = io.CopyN(io.Discard, answer.Body, offset) // a larger object would be sent for each range
			} else {
				err = o.checkRange(answer, offset, n)
			}
			if err != nil {
				answer.Body.Close()
				return nil, err
			}
			return answer.Body, nil
		},
	}, offset), nil
}

// isWhole reports whether an answer has the whole object, because the store or a proxy ignores ranges.
func (o Object) isWhole(answer *http.Response) bool {
	return answer.Header.Get("Content-Range") == "" && answer.StatusCode == http.StatusOK && answer.ContentLength == o.Size
}

// checkRange compares the header of an answer with the listed object and the requested range.
func (o Object) checkRange(answer *http.Response, offset int64, length int) error {
	want := fmt.Sprintf("bytes %d-%d/%d", offset, offset+int64(length)-1, o.Size)
	got := answer.Header.Get("Content-Range")
	span, total, _ := strings.Cut(got, "/")
	if offset == 0 && o.isWhole(answer) {
		return nil // the whole object, which begins with the range
	}
	// The status does not matter: "rclone serve s3" answers ranges with 200.
	if !strings.HasPrefix(want, span+"/") {
		return fmt.Errorf("asked for %s, it answered with status %d and %.60q: check that this endpoint is an object store, and any proxy on the way", want, answer.StatusCode, got)
	}
	if total != strconv.FormatInt(o.Size, 10) {
		return source.ErrChanged // although it has the same ETag
	}
	return nil
}

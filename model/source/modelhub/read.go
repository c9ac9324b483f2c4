package modelhub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/shoal-project/shoal/model/source/remote"
)

// Open implements publish.Source. Package remote reads several ranges ahead, until ctx ends or the
// file is closed. An error wraps source.ErrChanged if the hub no longer has the commit that was
// listed.
func (s *Source) Open(ctx context.Context, path string, offset int64) (io.ReadCloser, error) {
	s.mu.Lock()
	f, ok := s.listed[path]
	commit := s.commit
	s.mu.Unlock()
	switch {
	case !ok:
		return nil, fmt.Errorf("%s was not listed", s.fileName(path))
	case offset < 0 || offset > f.size:
		return nil, fmt.Errorf("%s has %d bytes, none at %d", s.fileName(path), f.size, offset)
	}
	at, err := url.Parse(s.cfg.Endpoint + s.hub.fileURL(s.cfg.Model, commit, path))
	if err != nil {
		return nil, err
	}
	return s.cfg.Options.Open(ctx, remote.File{
		Name: path, Size: f.size, Errors: hubErrors{s},
		Request: func(ctx context.Context, offset int64, n int) (io.ReadCloser, error) {
			answer, err := s.requestRange(ctx, f, at, fmt.Sprintf("bytes=%d-%d", offset, offset+int64(n)-1))
			if err != nil {
				return nil, err
			}
			if err := checkRange(answer, offset, f.size); err != nil {
				answer.Body.Close()
				return nil, err
			}
			return answer.Body, nil
		},
	}, offset), nil
}

// requestRange requests a range of a file. It asks the storage server to which the hub redirected the last request for
// this file, and the hub itself if there is none. So a large file needs only one request to the hub. This matters
// because the hub is rate-limited.
func (s *Source) requestRange(ctx context.Context, f file, at *url.URL, span string) (*http.Response, error) {
	if storage := f.storage.Load(); storage != nil {
		answer, _, err := s.sendRequest(ctx, storage, span)
		if err == nil {
			return answer, nil
		}
		f.storage.CompareAndSwap(storage, nil) // the hub may redirect to another one next time
		_, refused := errors.AsType[*refusal](err)
		if _, temporary := (hubErrors{s}).IsTemporary(err); !refused || temporary {
			return nil, err
		} // else the signed URL has expired
	}
	answer, end, err := s.sendRequest(ctx, at, span)
	if err == nil && !s.isHub(end) {
		f.storage.Store(end)
	}
	return answer, err
}

// checkRange compares the header of an answer with the requested range. ModelScope answers some
// requests for a range with status 200 instead of 206, but with a correct Content-Range.
func checkRange(answer *http.Response, offset, size int64) error {
	got := answer.Header.Get("Content-Range")
	if got == "" && answer.StatusCode == http.StatusOK { // the whole file
		switch {
		case answer.ContentLength >= 0 && answer.ContentLength != size:
			return &lengthError{got: fmt.Sprint(answer.ContentLength), want: size}
		case offset > 0:
			return errors.New("the answer to a range is the whole file: this endpoint cannot be used for large files, choose another")
		}
		return nil
	}
	span, total, _ := strings.Cut(got, "/")
	switch {
	case !strings.HasPrefix(span, fmt.Sprintf("bytes %d-", offset)):
		return fmt.Errorf("asked for bytes from %d on, the answer has the status %d and %.60q: choose another endpoint", offset, answer.StatusCode, got)
	case total != fmt.Sprint(size) && total != "*":
		return &lengthError{got: total, want: size}
	}
	return nil
}

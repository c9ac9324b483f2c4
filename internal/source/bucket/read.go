package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Open implements publish.Source. Package remote reads several ranges ahead, until ctx ends or the
// file is closed. Read returns an *Error or ctx's error. The *Error wraps source.ErrChanged if the
// object is no longer the one that was listed.
func (s *Source) Open(
	ctx context.Context, path string, offset int64, caller readahead.Caller,
) (io.ReadCloser, error) {
	return s.openWith(ctx, s.cfg.For(caller), path, offset, (*remote.Options).Open)
}

// OpenHead opens a file for publish.Check. It does not read ahead.
func (s *Source) OpenHead(ctx context.Context, path string) (io.ReadCloser, error) {
	return s.openWith(ctx, &s.cfg.Options, path, 0, (*remote.Options).OpenHead)
}

type openFunc = func(*remote.Options, context.Context, remote.File, int64) io.ReadCloser

func (s *Source) openWith(
	ctx context.Context, options *remote.Options, path string, offset int64, open openFunc,
) (io.ReadCloser, error) {
	s.mu.Lock()
	o, ok := s.listed[path]
	s.mu.Unlock()
	if !ok {
		return nil, fmt.Errorf("%s was not listed", s.objectName(s.prefix+path))
	}
	return s.openObject(ctx, options, o, offset, open)
}

func (s *Source) openObject(
	ctx context.Context, options *remote.Options, o Object, offset int64, open openFunc,
) (io.ReadCloser, error) {
	switch {
	case offset < 0 || offset > o.Size:
		return nil, fmt.Errorf("%s has %d bytes, none at %d", s.objectName(o.Key), o.Size, offset)
	case offset == o.Size: // no bytes are left to read, so nothing else would notice a change
		if err := s.checkObject(ctx, options, &o); err != nil {
			return nil, err
		}
		return io.NopCloser(strings.NewReader("")), nil
	}
	return open(options, ctx, remote.File{
		Name: o.Key, Size: o.Size, Errors: storeErrors{s},
		Request: func(ctx context.Context, watch *pace.Watch, offset int64, n int) (io.ReadCloser, error) {
			answer, err := s.store.Get(withWatch(ctx, watch), o, offset, int64(n))
			if err != nil {
				return nil, err
			}
			if err := s.skipToOffset(answer, o, offset, n); err != nil {
				answer.Body.Close()
				return nil, err
			}
			return answer.Body, nil
		},
	}, offset), nil
}

// skipToOffset makes sure that the next byte of the body is the object's byte at offset.
func (s *Source) skipToOffset(answer *http.Response, o Object, offset int64, n int) error {
	const advice = "check that this endpoint is an object store, and any proxy on the way"
	skip, err := stream.CheckRange(answer, offset, o.Size)
	_, otherSize := errors.AsType[*stream.RangeSizeError](err)
	switch whole := stream.IsWholeRange(answer); {
	case otherSize && !whole:
		return source.ErrChanged // although it has the same ETag
	case err != nil:
		return fmt.Errorf("%w: %s", err, advice)
	case skip > 0 && o.Size > int64(s.cfg.RangeBytes): // it would be sent once for each range
		return fmt.Errorf("asked for bytes %d-%d/%d, it sent all with status 200: %s",
			offset, offset+int64(n)-1, o.Size, advice)
	case whole && answer.ContentLength < 0 && o.Checksum == "": // it could be a page for logging in
		return errors.New("the answer has neither a range nor a length: " + advice)
	}
	_, err = io.CopyN(io.Discard, answer.Body, skip)
	return err
}

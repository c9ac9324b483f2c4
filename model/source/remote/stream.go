package remote

import (
	"context"
	"errors"
	"io"
	"math"
)

// OpenStream is like Open, but sends one request for the rest of the file, and another one only
// after a failure. It suits servers that limit the rate of requests.
func (o *Options) OpenStream(ctx context.Context, f File, offset int64) io.ReadCloser {
	return &stream{options: o, file: f, ctx: ctx, offset: offset, length: func(int64, int) int64 {
		return math.MaxInt
	}}
}

// OpenHead is like Open, for a reader that will stop early. It requests at most twice as many bytes
// as the reader asks for.
func (o *Options) OpenHead(ctx context.Context, f File, offset int64) io.ReadCloser {
	return &stream{options: o, file: f, ctx: ctx, offset: offset, length: func(at int64, wanted int) int64 {
		return max(int64(wanted), at-offset)
	}}
}

// stream is an open file with at most one request under way.
type stream struct {
	options *Options
	file    File
	ctx     context.Context // io.Reader has no parameter for it
	// length returns how many bytes to request from at on, if the reader wants some.
	length func(at int64, wanted int) int64

	body        io.ReadCloser // nil between requests
	cancel      context.CancelFunc
	offset, end int64 // of the bytes that body has left
}

// Read implements io.Reader.
func (s *stream) Read(p []byte) (n int, err error) {
	switch {
	case s.offset >= s.file.Size:
		return 0, io.EOF
	case len(p) == 0:
		return 0, nil
	}
	err = s.options.Repeat(s.ctx, s.file.Name, s.file.Errors, func(try context.Context, _ func()) error {
		if s.body == nil {
			if err := s.request(try, len(p)); err != nil {
				return err
			}
		}
		stop := context.AfterFunc(try, s.cancel)
		n, err = io.ReadAtLeast(s.body, p[:min(int64(len(p)), s.end-s.offset)], 1)
		s.offset += int64(n)
		if !stop() || err != nil || s.offset == s.end {
			_ = s.Close()
		}
		if errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		}
		return err
	})
	return n, err
}

// request sends the next request. Its body outlives try, which ends with one Read.
func (s *stream) request(try context.Context, wanted int) error {
	ctx, cancel := context.WithCancel(s.ctx)
	defer context.AfterFunc(try, cancel)()
	n := min(s.length(s.offset, wanted), s.file.Size-s.offset)
	body, err := s.file.Request(ctx, s.offset, int(n)) //nolint:contextcheck // the answer outlives this attempt
	if err != nil {
		cancel()
		return err
	}
	s.body, s.cancel, s.end = body, cancel, s.offset+n
	return nil
}

// Close ends the request that is under way.
func (s *stream) Close() error {
	if s.body != nil {
		s.body.Close()
		s.cancel()
		s.body = nil
	}
	return nil
}

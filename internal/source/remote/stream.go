package remote

import (
	"context"
	"errors"
	"io"
	"math"

	"github.com/shoal-project/shoal/internal/traffic/pace"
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

	transfer    pace.Transfer
	body        io.ReadCloser // nil between requests
	watch       *pace.Watch   // of body
	offset, end int64         // of the bytes that body has left
}

// Read implements io.Reader.
func (s *stream) Read(p []byte) (n int, err error) {
	switch {
	case s.offset >= s.file.Size:
		return 0, io.EOF
	case len(p) == 0:
		return 0, nil
	}
	err = s.options.repeat(s.ctx, s.file.Name, s.file.Errors, func() (err error) {
		n, err = s.readOnce(p)
		return err
	})
	return n, err
}

// readOnce reads from the current answer. It sends a request if there is none.
func (s *stream) readOnce(p []byte) (int, error) {
	if s.body == nil {
		if err := s.request(len(p)); err != nil {
			return 0, err
		}
	}
	s.watch.Wait()
	n, err := io.ReadAtLeast(s.body, p[:min(int64(len(p)), s.end-s.offset)], 1)
	s.watch.Pause()
	s.options.countRead(n)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	err = s.watch.Explain(err)
	if s.offset += int64(n); err != nil || s.offset == s.end {
		_ = s.Close()
	}
	return n, err
}

// request sends the next request.
func (s *stream) request(wanted int) error {
	n := min(s.length(s.offset, wanted), s.file.Size-s.offset)
	s.transfer.Size = s.offset + n
	ctx, watch := s.options.watch(s.ctx, &s.transfer)
	watch.Wait()
	body, err := s.file.Request(ctx, watch, s.offset, int(n))
	if err != nil {
		watch.Stop()
		return watch.Explain(err)
	}
	s.body, s.watch, s.end = body, watch, s.offset+n
	return nil
}

// Close ends the request that is under way.
func (s *stream) Close() error {
	if s.body != nil {
		s.body.Close()
		s.watch.Stop()
		s.body = nil
	}
	return nil
}

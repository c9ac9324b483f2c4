package swarm

import (
	"context"
	"errors"
	"io"
	"time"
)

// errStalled is the reason why a request to another node was cancelled.
var errStalled = errors.New("the other node sends almost nothing")

// stallingBody is the body of an answer. It cancels the request if the next stallBytes do not arrive within the stall
// time. Only the time in Read counts, not the time in which the reader is busy, for example with its own rate limit.
type stallingBody struct {
	body      io.ReadCloser // nil until the answer begins
	cancel    context.CancelCauseFunc
	stallTime time.Duration
	timer     *time.Timer
	received  int           // bytes of the current part
	left      time.Duration // for the rest of the current part
}

// newStallingBody returns a stallingBody that cancels the request unless the answer begins within stallTime.
func newStallingBody(stallTime time.Duration, cancel context.CancelCauseFunc) *stallingBody {
	return &stallingBody{
		cancel: cancel, stallTime: stallTime, left: stallTime,
		timer: time.AfterFunc(stallTime, func() { cancel(errStalled) }),
	}
}

// begin sets the body when the answer has begun.
func (s *stallingBody) begin(body io.ReadCloser) {
	s.body = body
	s.timer.Stop()
}

// Read implements io.Reader.
func (s *stallingBody) Read(b []byte) (int, error) {
	begin := time.Now()
	s.timer.Reset(s.left)
	n, err := s.body.Read(b)
	s.timer.Stop()
	s.left = max(0, s.left-time.Since(begin))
	if s.received += n; s.received >= stallBytes {
		s.received, s.left = 0, s.stallTime
	}
	return n, err
}

// Close implements io.Closer.
func (s *stallingBody) Close() error {
	s.timer.Stop()
	defer s.cancel(nil)
	if s.body == nil {
		return nil
	}
	return s.body.Close()
}

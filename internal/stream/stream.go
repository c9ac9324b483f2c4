// Package stream limits reads from an io.Reader, by size or with a context. It is used for registries, peers and large
// files.
package stream

import (
	"context"
	"fmt"
	"io"
)

// TooLongError means that a reader has more bytes than allowed.
type TooLongError struct{ Limit int64 }

// Error implements error.
func (e *TooLongError) Error() string { return fmt.Sprintf("has more than %d bytes", e.Limit) }

// ReadAll reads r to its end. The error is a *TooLongError if r has more than limit bytes.
func ReadAll(r io.Reader, limit int64) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(content)) > limit {
		return nil, &TooLongError{limit}
	}
	return content, nil
}

// WithContext returns a reader of r whose next Read fails with ctx's error once ctx has ended. It ends io.Copy of a
// large file early. It cannot end a Read that has begun.
func WithContext(ctx context.Context, r io.Reader) io.Reader { return &reader{ctx, r} }

type reader struct {
	ctx context.Context // of one copy: Read takes no context
	r   io.Reader
}

// Read implements io.Reader.
func (r *reader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.r.Read(p)
}

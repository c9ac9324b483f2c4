package publish

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2/errdef"
)

// uploadChunkSize is how many bytes are sent in one request. The progress is saved after each one. Registries backed by
// object stores need at least 5 MiB, and an interruption costs at most one chunk. The size is a multiple of
// model.HashLayerPiece.
const uploadChunkSize = 8 << 20

// uploadTries is the maximum number of attempts to send a blob if the registry keeps losing the upload.
const uploadTries = 3

// errUploadLost means that the registry does not know the upload any more.
var errUploadLost = errors.New("the registry lost the upload")

func uploadError(err error) error {
	if errors.Is(err, errdef.ErrNotFound) {
		return fmt.Errorf("%w: %w", errUploadLost, err)
	}
	return err
}

// sendWhileReading calls read to fill one buffer while send sends the other one. So an upload needs memory for two
// chunks. read returns false at the end. If either function returns an error, the other's context is cancelled.
func sendWhileReading[C any](ctx context.Context, read func(ctx context.Context, buf []byte) (C, bool, error), send func(ctx context.Context, c C) error) error {
	type filled struct {
		buf   []byte
		chunk C
	}
	free := make(chan []byte, 2)
	full := make(chan filled)
	free <- make([]byte, uploadChunkSize)
	free <- make([]byte, uploadChunkSize)

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(full)
		for {
			var buf []byte
			select {
			case buf = <-free:
			case <-ctx.Done():
				return ctx.Err()
			}
			chunk, more, err := read(ctx, buf)
			if err != nil || !more {
				return err
			}
			select {
			case full <- filled{buf, chunk}:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	})
	group.Go(func() error {
		for f := range full {
			if err := send(ctx, f.chunk); err != nil {
				return err
			}
			free <- f.buf // does not block, because there are only two buffers
		}
		return nil
	})
	return group.Wait()
}

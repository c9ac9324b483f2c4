package publish

import (
	"context"
	"errors"
	"io"
	"iter"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// chunkTarget implements upload.Target for the Uploader of another program, which takes chunks from
// memory instead of streams.
type chunkTarget struct{ Uploader }

// memoryChunk is the length of the chunks that such an Uploader gets.
const memoryChunk = 8 << 20

func (t chunkTarget) OpenUpload(ctx context.Context) (registry.Upload, error) {
	location, err := t.StartUpload(ctx)
	return registry.Upload{Location: location}, err
}

func (t chunkTarget) SendPart(ctx context.Context, location string, p registry.Part) (registry.Upload, error) {
	// The last chunk takes the rest, because registries on S3 refuse a short one in the middle.
	buf := make([]byte, min(p.Length, 2*memoryChunk))
	end := p.Offset + p.Length
	for at := p.Offset; at < end; {
		chunk := buf[:min(end-at, 2*memoryChunk)]
		if len(chunk) == 2*memoryChunk {
			chunk = chunk[:memoryChunk]
		}
		_, err := io.ReadFull(p.Body, chunk)
		if err == nil {
			location, err = t.UploadChunk(ctx, location, at, chunk)
		}
		if err != nil {
			return registry.Upload{}, err
		}
		at += int64(len(chunk))
	}
	if p.Commit != "" {
		return registry.Upload{}, t.CommitUpload(ctx, location, p.Commit, end)
	}
	return registry.Upload{Location: location, Size: end}, nil
}

func (chunkTarget) CancelUpload(context.Context, string) error { return errors.ErrUnsupported }

// Attempts makes no pauses: an Uploader does its own retries, and only lost uploads are left.
func (chunkTarget) Attempts(ctx context.Context) iter.Seq[*retry.Attempt] {
	return retry.Policy{Tries: 3}.Attempts(ctx)
}

func (chunkTarget) WillRetry(*retry.Attempt, error) {}

package publish

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/registry"
)

// copyBlob makes sure that the target has blob i. It tries the cheapest way first: the target has
// it, another repository of the same registry has it, or it is sent.
func (c *copier) copyBlob(ctx context.Context, i int) error {
	desc := c.blobs[i]
	switch size, err := c.to.BlobSize(ctx, desc.Digest); {
	case err == nil && size != desc.Size:
		return fmt.Errorf("blob %s has %d bytes in %s, and %d by the manifest in %s: one of them is damaged, push the image again", desc.Digest, size, c.to.Name(), desc.Size, c.from.Name())
	case err == nil:
		c.present.Add(desc.Size)
		c.reportProgress(i, desc.Size, true)
		return nil
	case !errors.Is(err, errdef.ErrNotFound):
		return err
	}
	for _, repository := range c.mountFrom {
		mounted, err := c.to.MountBlob(ctx, desc.Digest, repository)
		if err != nil {
			return err
		}
		if mounted {
			c.mounted.Add(desc.Size)
			c.reportProgress(i, desc.Size, true)
			return nil
		}
	}
	send := c.copyLargeBlob
	if desc.Size <= uploadChunkSize {
		send = c.copySmallBlob
	}
	if err := send(ctx, i); err != nil {
		return fmt.Errorf("copy blob %s from %s to %s: %w", desc.Digest, c.from.Name(), c.to.Name(), err)
	}
	c.reportProgress(i, desc.Size, false)
	return nil
}

// copySmallBlob copies a blob that fits into one chunk.
func (c *copier) copySmallBlob(ctx context.Context, i int) error {
	desc := c.blobs[i]
	stream := newBlobStream(c.from, desc)
	defer stream.close()
	buf := make([]byte, desc.Size)
	if _, _, err := stream.readChunk(ctx, buf); err != nil {
		return err
	}
	if err := stream.verifyDigest(); err != nil {
		return err
	}
	if err := c.to.Push(ctx, desc, bytes.NewReader(buf)); err != nil {
		return err
	}
	c.sent.Add(desc.Size)
	return nil
}

// copyLargeBlob copies a blob in chunks, from the saved position. If the registry loses the upload, the copy starts
// over.
func (c *copier) copyLargeBlob(ctx context.Context, i int) error {
	state := openBlobState(c.state, c.blobs[i].Digest)
	for try := 1; ; try++ {
		err := c.uploadBlob(ctx, i, state)
		if !errors.Is(err, errUploadLost) || try == uploadTries {
			return err
		}
		c.log.Info("the registry lost an upload, the blob is sent again", "digest", c.blobs[i].Digest, "error", err)
		state.saved = savedBlob{}
	}
}

func (c *copier) uploadBlob(ctx context.Context, i int, state *blobState) error {
	desc := c.blobs[i]
	stream := newBlobStream(c.from, desc)
	defer stream.close()
	up := &blobUpload{copier: c, index: i, state: state}
	if err := up.resumeUpload(ctx, stream); err != nil {
		return err
	}
	resumed := up.location != ""
	if !resumed {
		var err error
		if up.location, err = c.to.StartUpload(ctx); err != nil {
			return err
		}
	}
	present := up.has
	if err := sendWhileReading(ctx, stream.readChunk, up.sendChunk); err != nil {
		// Cancel an upload without saved progress, because it cannot be resumed. Skip this if the registry is
		// unavailable.
		if (state.file == "" || up.has == 0) && !registry.Unavailable(err) {
			up.cancel(ctx)
		}
		return err
	}
	if err := stream.verifyDigest(); err != nil {
		up.cancel(ctx)
		state.forgetUpload()
		if resumed { // perhaps the saved progress is damaged, and not the source
			err = fmt.Errorf("%w: %w", errUploadLost, err)
		}
		return err
	}
	if err := c.to.CommitUpload(ctx, up.location, desc.Digest, desc.Size); err != nil {
		return uploadError(err)
	}
	c.sent.Add(desc.Size - present)
	c.present.Add(present)
	return nil
}

// blobUpload is the upload of one blob.
type blobUpload struct {
	*copier
	index    int
	state    *blobState
	location string
	has      int64 // how many bytes of the blob the registry has
}

// resumeUpload moves stream to the saved position, if the registry still has the upload. If the registry has more bytes
// than that, the extra bytes are read and hashed again, but not sent.
func (u *blobUpload) resumeUpload(ctx context.Context, stream *blobStream) error {
	saved := u.state.saved
	if saved.Location == "" {
		return nil
	}
	location, has, err := u.to.UploadStatus(ctx, saved.Location)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case registry.Unavailable(err):
		return err // the registry may still have the upload
	case err != nil:
		return fmt.Errorf("%w: %w", errUploadLost, err)
	case has < saved.At || has > stream.desc.Size:
		return fmt.Errorf("%w: it has %d bytes of %d", errUploadLost, has, saved.At)
	}
	if err := stream.resumeAt(saved); err != nil {
		return fmt.Errorf("%w: saved progress: %w", errUploadLost, err)
	}
	u.location, u.has = location, has
	u.log.Debug("an upload is resumed", "digest", stream.desc.Digest, "bytes", saved.At)
	return nil
}

func (u *blobUpload) cancel(ctx context.Context) {
	u.cancelUpload(ctx, u.location, u.blobs[u.index].Digest)
}

// cancelUpload tells the registry to delete an upload. Some registries do not support that, and
// delete it after a while.
func (c *copier) cancelUpload(ctx context.Context, location string, d digest.Digest) {
	if location == "" {
		return
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer stop()
	if err := c.to.CancelUpload(ctx, location); err != nil {
		c.log.Debug("an upload cannot be cancelled", "digest", d, "error", err)
	}
}

// sendChunk sends the bytes of a chunk that the registry lacks, and saves the progress.
func (u *blobUpload) sendChunk(ctx context.Context, c blobChunk) error {
	end := c.start + int64(len(c.buf))
	if u.has < end {
		skip := max(u.has-c.start, 0)
		location, err := u.to.UploadChunk(ctx, u.location, c.start+skip, c.buf[skip:])
		if err != nil {
			return uploadError(err)
		}
		u.location, u.has = location, end
	}
	if u.has == end {
		if err := u.state.saveProgress(savedBlob{Location: u.location, At: end, Sum: c.sum}); err != nil {
			return fmt.Errorf("save the progress of the copy: %w", err)
		}
	}
	if end < u.blobs[u.index].Size {
		u.reportProgress(u.index, end, false) // the end is reported after the blob was committed
	}
	return nil
}

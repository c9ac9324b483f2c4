package publish

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/upload"
)

// copyBlob makes sure that the target has blob i, and reports that.
func (c *copier) copyBlob(ctx context.Context, i int) error {
	err := c.placeBlob(ctx, i)
	if err == nil && c.onFinished != nil {
		c.onFinished(c.blobs[i])
	}
	return err
}

// placeBlob tries the cheapest way first: the target has the blob, another repository of the same
// registry has it, or it is sent.
func (c *copier) placeBlob(ctx context.Context, i int) error {
	desc := c.blobs[i]
	switch there, err := c.dest.Exists(ctx, desc); {
	case err != nil:
		return err
	case there:
		c.tallies[i] = tally{present: desc.Size}
		c.reportProgress(i, desc.Size, true)
		return nil
	}
	for _, repository := range c.mountFrom {
		mounted, err := c.to.MountBlob(ctx, desc.Digest, repository)
		if mounted { // the other repository may list a blob that is gone
			mounted, err = c.dest.Exists(ctx, desc)
		}
		if err != nil {
			return err
		}
		if mounted {
			c.tallies[i] = tally{mounted: desc.Size}
			c.reportProgress(i, desc.Size, true)
			return nil
		}
	}
	if err := c.uploadBlob(ctx, i); err != nil {
		return fmt.Errorf("copy blob %s from %s to %s: %w", desc.Digest, c.from.Name(), c.to.Name(), err)
	}
	c.reportProgress(i, desc.Size, false)
	return nil
}

// missingBytes returns the size of the blobs that the target's registry lacks.
func (c *copier) missingBytes(ctx context.Context) (size int64, err error) {
	if c.from.Reference.Host() == c.to.Reference.Host() {
		return 0, nil // they are mounted
	}
	for _, desc := range c.blobs {
		there, err := c.to.Exists(ctx, desc)
		if err != nil {
			return 0, err
		}
		if !there {
			size += desc.Size
		}
	}
	return size, nil
}

// uploadBlob sends blob i, from the saved position if there is one.
func (c *copier) uploadBlob(ctx context.Context, i int) error {
	desc := c.blobs[i]
	state := openBlobState(c.state, desc.Digest)
	stream := blobStream{from: c.from, blobs: c.opener, desc: desc, state: state, meter: c.dest.uploader.Meter}
	blob := upload.Blob{
		Size: desc.Size, Digest: desc.Digest, Open: stream.markAt(0, nil).Open, Forget: state.forgetUpload, Wait: c.wait,
		Progress: func(done int64) { c.reportProgress(i, done, false) },
	}
	if saved := state.saved; saved.Location != "" {
		blob.Saved, blob.Location = stream.markAt(saved.At, saved.Sum), saved.Location
	}
	resumed, err := c.dest.uploader.Send(ctx, blob)
	c.tallies[i] = tally{sent: desc.Size - resumed, present: resumed}
	return err
}

// tally says how the bytes of a blob have come to the target. See CopyResult.
type tally struct{ sent, mounted, present int64 }

// planBlobs sets the blobs to copy.
func (c *copier) planBlobs(blobs []ocispec.Descriptor) {
	c.blobs, c.tallies, c.size = blobs, make([]tally, len(blobs)), 0
	for _, desc := range blobs {
		c.size += desc.Size
	}
	if len(blobs) > 0 && c.to != nil && c.from.Reference.Host() != c.to.Reference.Host() {
		largest := slices.MaxFunc(blobs, func(a, b ocispec.Descriptor) int { return cmp.Compare(a.Size, b.Size) })
		c.dest.warnOfSize(blobName(largest), largest.Size)
	}
}

// countBytes sets the byte counts of a result to those of the blobs and the documents.
func (c *copier) countBytes(r *CopyResult, documents tally) {
	for _, t := range append(slices.Clip(c.tallies), documents) {
		r.BytesSent += t.sent
		r.BytesMounted += t.mounted
		r.BytesPresent += t.present
	}
	r.Bytes = r.BytesSent + r.BytesMounted + r.BytesPresent
}

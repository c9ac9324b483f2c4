package publish

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/ordinary"
)

// restoreImage copies a model image that has lost its metadata, and computes the metadata again from the layers.
// Another tool may have compressed the layers. They are decompressed, so they get their original digests. The index and
// the manifests are new, so signatures of the old ones are not valid for them. lost says what is missing.
func (c *copier) restoreImage(ctx context.Context, cfg CopyConfig, root ocispec.Descriptor, lost error) (*CopyResult, error) {
	c.log.Info("the model's metadata is computed again from its layers", "reason", lost)
	image, err := ordinary.Resolve(ctx, c.from, root.Digest.String())
	if err != nil {
		return nil, err
	}
	originals, err := readDiffIDs(ctx, c.from, image.Manifest)
	if err != nil {
		return nil, fmt.Errorf("image %s of %s: %w", cfg.Tag, c.from.Name(), err)
	}
	if len(originals) != len(image.Layers) || len(originals) > model.MaxLayers {
		return nil, fmt.Errorf("%w: it has %d layers and its config lists %d", errOtherTar, len(image.Layers), len(originals))
	}
	layers, err := c.restoreLayers(ctx, cfg.Parallel, image.Layers, originals)
	if err != nil {
		return nil, err
	}
	docs, err := model.DescribeImage(layers)
	if err != nil {
		return nil, err
	}
	sent, err := pushDocuments(ctx, c.to, docs, cfg.ToTag)
	if err != nil {
		return nil, err
	}
	result := &CopyResult{
		Root: docs.Index.Desc, ModelPack: docs.ModelPack.Desc, Restored: lost,
		Manifests: len(docs.Manifests) + 2, Blobs: 2*len(layers) + len(docs.Configs) + 1,
		BytesSent: c.sent.Load() + sent, BytesPresent: c.present.Load(),
	}
	result.Bytes = result.BytesSent + result.BytesPresent
	return result, nil
}

// readDiffIDs returns the digests of an image's layers before compression.
func readDiffIDs(ctx context.Context, from ImageReader, desc ocispec.Descriptor) ([]digest.Digest, error) {
	var manifest ocispec.Manifest
	var config ocispec.Image
	if err := fetchJSON(ctx, from, desc, &manifest); err != nil {
		return nil, err
	}
	err := fetchJSON(ctx, from, manifest.Config, &config)
	return config.RootFS.DiffIDs, err
}

func fetchJSON(ctx context.Context, from ImageReader, desc ocispec.Descriptor, into any) error {
	if desc.Size < 0 || desc.Size > model.MaxManifest {
		return fmt.Errorf("%s has %d bytes, the limit is %d", desc.Digest, desc.Size, model.MaxManifest)
	}
	raw, err := content.FetchAll(ctx, from, desc)
	if err != nil {
		return err
	}
	return json.Unmarshal(raw, into)
}

// restoreLayers copies layers, several at once. originals are their digests before compression.
func (c *copier) restoreLayers(ctx context.Context, parallel int, layers []ordinary.Layer, originals []digest.Digest) ([]model.Layer, error) {
	c.blobs, c.size = nil, 0
	for _, l := range layers {
		c.blobs = append(c.blobs, ocispec.Descriptor{MediaType: l.MediaType, Digest: l.Digest, Size: l.Size})
		c.size += l.Size
	}
	restored := make([]model.Layer, len(layers))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelOr(parallel))
	for i, l := range layers {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err // another layer failed
			}
			for try := 1; ; try++ {
				layer, err := c.restoreLayer(ctx, i, l, originals[i])
				restored[i] = layer
				switch {
				case err == nil:
					return nil
				case !errors.Is(err, errUploadLost) || try == uploadTries:
					return fmt.Errorf("restore layer %s of %s: %w", l.Digest, c.from.Name(), err)
				}
				c.log.Info("the registry lost an upload, the layer is sent again", "digest", l.Digest, "error", err)
			}
		})
	}
	return restored, group.Wait()
}

// restoreLayer copies layer i and returns its description. original is its digest before compression. If the target
// already has the layer, the layer is read but not uploaded.
func (c *copier) restoreLayer(ctx context.Context, i int, l ordinary.Layer, original digest.Digest) (model.Layer, error) {
	size, err := c.to.BlobSize(ctx, original)
	if err != nil && !errors.Is(err, errdef.ErrNotFound) {
		return model.Layer{}, err
	}
	present := err == nil
	body, err := c.from.OpenRange(ctx, c.blobs[i], 0, l.Size)
	if err != nil {
		return model.Layer{}, err
	}
	defer body.Close()
	stream := &restoredStream{copier: c, index: i, body: body, compressed: sha256.New(), layer: sha256.New(), pieces: new(model.PieceHasher)}
	var closePlain func()
	if stream.plain, closePlain, err = ordinary.Decompress(stream, l.Encoding); err != nil {
		return model.Layer{}, err
	}
	defer closePlain()
	layer, location, err := c.sendAndParse(ctx, stream, present)
	var hashes model.Document
	if err == nil {
		hashes, err = stream.describeLayer(&layer, l.Digest, original)
	}
	if err != nil {
		c.cancelUpload(ctx, location, original)
		return model.Layer{}, err
	}
	if present {
		if size != layer.Size {
			return model.Layer{}, fmt.Errorf("%s has %d bytes of it, and it has %d", c.to.Name(), size, layer.Size)
		}
		c.present.Add(layer.Size)
	} else {
		if err := c.to.CommitUpload(ctx, location, layer.Digest, layer.Size); err != nil {
			return model.Layer{}, uploadError(err)
		}
		c.sent.Add(layer.Size)
	}
	sent, err := pushDocument(ctx, c.to, hashes)
	c.sent.Add(sent)
	c.reportProgress(i, l.Size, present)
	return layer, err
}

// sendAndParse reads a layer to its end. It uploads the bytes unless the target has them, and parses the tar at the
// same time. If either the upload or the parser fails, the other stops. location identifies the upload, which is not
// committed yet.
func (c *copier) sendAndParse(ctx context.Context, stream *restoredStream, present bool) (layer model.Layer, location string, err error) {
	read, write := io.Pipe()
	parsed := make(chan struct{})
	var parseErr error
	go func() {
		defer close(parsed)
		layer, parseErr = parseLayerTar(read)
		read.CloseWithError(parseErr)
	}()
	stream.files = write
	if !present {
		location, err = c.to.StartUpload(ctx)
	}
	if err == nil {
		err = sendWhileReading(ctx, stream.readChunk, func(ctx context.Context, chunk blobChunk) error {
			if present {
				return nil
			}
			next, err := c.to.UploadChunk(ctx, location, chunk.start, chunk.buf)
			if err == nil {
				location = next
			}
			return uploadError(err)
		})
	}
	write.CloseWithError(err)
	<-parsed
	return layer, location, cmp.Or(err, parseErr)
}

// restoredStream reads a layer from the registry, decompresses it, and hashes both forms.
type restoredStream struct {
	*copier
	index      int
	body       io.Reader // as it is in the registry
	plain      io.Reader // decompressed
	files      io.Writer // receives the decompressed bytes
	read       int64     // bytes of body
	at         int64     // bytes of plain
	compressed hash.Hash // of body
	layer      hash.Hash // of plain
	pieces     *model.PieceHasher
}

// Read implements io.Reader for the decompressor. It returns the bytes of body.
func (s *restoredStream) Read(b []byte) (int, error) {
	n, err := s.body.Read(b)
	s.compressed.Write(b[:n])
	s.read += int64(n)
	return n, err
}

// readChunk reads the next decompressed bytes. It fills buf unless the layer ends. ok is false if
// nothing was left.
func (s *restoredStream) readChunk(ctx context.Context, buf []byte) (_ blobChunk, ok bool, err error) {
	if err := ctx.Err(); err != nil {
		return blobChunk{}, false, err
	}
	n, err := io.ReadFull(s.plain, buf)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return blobChunk{}, false, err
	}
	if n == 0 {
		return blobChunk{}, false, nil
	}
	chunk := blobChunk{buf: buf[:n], start: s.at}
	s.at += int64(n)
	s.layer.Write(chunk.buf)
	_, _ = s.pieces.Write(chunk.buf)
	if s.read < s.blobs[s.index].Size {
		s.reportProgress(s.index, s.read, false) // the end is reported after the layer was committed
	}
	_, err = s.files.Write(chunk.buf)
	return chunk, true, err
}

// describeLayer checks the digests of the compressed and the decompressed layer, sets Digest, Root and Hashes in l, and
// returns the hash layer.
func (s *restoredStream) describeLayer(l *model.Layer, compressed, original digest.Digest) (model.Document, error) {
	if _, err := io.Copy(io.Discard, s); err != nil { // the digest includes bytes after the end of the compressed data
		return model.Document{}, err
	}
	if got := digest.NewDigest(digest.SHA256, s.compressed); got != compressed {
		return model.Document{}, fmt.Errorf("the bytes that arrived are %s", got)
	}
	if l.Digest = digest.NewDigest(digest.SHA256, s.layer); l.Digest != original {
		return model.Document{}, fmt.Errorf("it holds %s, and the image's config says %s", l.Digest, original)
	}
	hashes, root := s.pieces.Sum()
	raw, err := hashes.MarshalBinary()
	if err != nil {
		return model.Document{}, err
	}
	l.Root, l.Hashes = root, digest.FromBytes(raw)
	return model.Document{Desc: l.HashesDescriptor(), Raw: raw}, l.Validate()
}

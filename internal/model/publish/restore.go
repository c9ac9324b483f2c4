package publish

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// restoreImage copies a model image that has lost its metadata, and computes the metadata again from the layers.
// Another tool may have compressed the layers. They are decompressed, so they get their original digests. The index and
// the manifests are new, so signatures of the old ones are not valid for them. lost says what is missing.
func (c *copier) restoreImage(ctx context.Context, cfg CopyConfig, root ocispec.Descriptor, lost error) (*CopyResult, error) {
	if err := checkModelTag(cfg.ToTag); err != nil {
		return nil, err
	}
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
	blobs := make([]ocispec.Descriptor, len(image.Layers))
	for i, l := range image.Layers {
		blobs[i] = ocispec.Descriptor{MediaType: l.MediaType, Digest: l.Digest, Size: l.Size}
		if l.Encoding == ordinary.TarZstd {
			c.dest.setUploads(cfg.Uploads, 1, false) // its window may take 128 MiB
		}
	}
	if err := cfg.checkSize(blobs); err != nil {
		return nil, err
	}
	for _, desc := range blobs { // otherwise each try would read all layers up to a lost one
		if err := c.from.Check(ctx, desc); errors.Is(err, errdef.ErrNotFound) {
			return nil, err
		}
	}
	c.planBlobs(blobs)
	layers, result := make([]model.Layer, len(blobs)), &CopyResult{Restored: lost}
	var attached *imageGraph
	err = c.dest.writeImage(ctx, imageParts{
		tag: cfg.ToTag, count: len(blobs), missingBytes: c.missingBytes,
		send: func(ctx context.Context, i int) (_ []ocispec.Descriptor, err error) {
			layers[i], err = c.restoreLayer(ctx, i, image.Layers[i].Encoding, originals[i])
			if err != nil {
				return nil, fmt.Errorf("restore layer %s of %s: %w", blobs[i].Digest, c.from.Name(), err)
			}
			return blobsOf(layers[i]), nil
		},
		finish: func(ctx context.Context) (err error) {
			attached, err = c.finishRestored(ctx, cfg, root, layers, result)
			return err
		},
	})
	if err != nil {
		return nil, err
	}
	if result.Root.Digest != root.Digest {
		c.dest.warn("the copy has a new digest, so signatures of the original do not count for it")
	}
	c.countBytes(result, tally{sent: c.dest.written.Load()})
	if len(attached.manifests) == 0 {
		return result, nil
	}
	c.onProgress, c.onFinished = nil, nil // they know only the layers
	signatures := lateSignatures{copier: c, subject: result.Root}
	if err := signatures.sendGraph(ctx, attached); err != nil {
		return result, cfg.mayLoseSignatures(err)
	}
	return result, c.checkListed(ctx, cfg, attached)
}

// readAttached returns the signatures and other referrers that From has for a restored image. If its
// digest is not that of the original, those of the original are lost.
func (c *copier) readAttached(ctx context.Context, cfg CopyConfig, original ocispec.Descriptor, restored model.Document) (*imageGraph, error) {
	attached, err := c.newReader(cfg).readAttached(ctx, restored)
	if err != nil {
		return nil, err
	}
	if original.Digest == restored.Desc.Digest {
		return attached, cfg.mayLoseSignatures(attached.unread)
	}
	reader := c.newReader(cfg)
	root, err := reader.readManifest(ctx, original)
	if err != nil {
		return nil, err
	}
	lost, err := reader.readAttached(ctx, root)
	if err != nil {
		return nil, err
	}
	if len(lost.manifests) > 0 {
		lost.unread = errors.New("the model's metadata is restored, so the copy has a new digest and needs a new signature")
	}
	return attached, cfg.mayLoseSignatures(cmp.Or(lost.unread, attached.unread))
}

// finishRestored makes an image of the layers, which the target has, and describes it in result. It returns what
// is still to be attached to it.
func (c *copier) finishRestored(
	ctx context.Context, cfg CopyConfig, original ocispec.Descriptor, layers []model.Layer, result *CopyResult,
) (attached *imageGraph, err error) {
	docs, err := model.DescribeImage(layers)
	if err != nil {
		return nil, err
	}
	if err := c.checkContent(ctx, cfg, docs.Index.Desc.Digest, layers); err != nil {
		return nil, err
	}
	if attached, err = c.readAttached(ctx, cfg, original, docs.Index); err != nil {
		return nil, err
	}
	result.Root, result.Manifests, result.Blobs = docs.Index.Desc, len(docs.Manifests)+2, 2*len(layers)+len(docs.Configs)+1
	result.ModelPack, err = c.dest.pushDocuments(ctx, docs, layers, cfg.ToTag)
	return attached, err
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

func fetchJSON(ctx context.Context, from content.Fetcher, desc ocispec.Descriptor, into any) error {
	if desc.Size < 0 || desc.Size > model.MaxManifest {
		return fmt.Errorf("%s has %d bytes, the limit is %d", desc.Digest, desc.Size, model.MaxManifest)
	}
	raw, err := content.FetchAll(ctx, from, desc)
	if err != nil {
		return err
	}
	return stream.UnmarshalJSON(raw, into, stream.ValuesInManifest)
}

// restoreLayer copies layer i and returns its description. original is its digest before compression. If the target
// already has the layer, the layer is read but not uploaded.
func (c *copier) restoreLayer(ctx context.Context, i int, encoding ordinary.Encoding, original digest.Digest) (model.Layer, error) {
	size, err := c.to.BlobSize(ctx, original)
	if err != nil && !errors.Is(err, errdef.ErrNotFound) {
		return model.Layer{}, err
	}
	present := err == nil
	var stream *restoredStream
	open := func(ctx context.Context, caller readahead.Caller) (upload.Stream, error) {
		stream = &restoredStream{copier: c, index: i, original: original}
		return stream, stream.openLayer(ctx, encoding, registry.ReadOptions{Throttled: caller.Throttled})
	}
	blob := upload.Blob{Size: -1, Digest: original, Open: open}
	if c.blobs[i].Digest == original {
		blob.Size = c.blobs[i].Size
	}
	if present {
		_, _, err = upload.Measure(ctx, blob, c.dest.uploader.Turns.Caller())
	} else {
		_, err = c.dest.uploader.Send(ctx, blob)
	}
	switch {
	case err != nil:
		return model.Layer{}, err
	case !present:
		c.tallies[i] = tally{sent: stream.layer.Size}
	case size != stream.layer.Size:
		return model.Layer{}, fmt.Errorf("%s has %d bytes of it, and it has %d", c.to.Name(), size, stream.layer.Size)
	default:
		c.tallies[i] = tally{present: size}
	}
	c.reportProgress(i, c.blobs[i].Size, present)
	return stream.layer, c.dest.pushDocument(ctx, stream.hashes)
}

// restoredStream implements upload.Stream. It reads a layer from the registry, decompresses it, hashes
// both forms, and parses the tar at the same time.
type restoredStream struct {
	*copier
	index    int
	original digest.Digest

	body       io.ReadCloser // as it is in the registry
	read       int64         // bytes of body
	compressed hash.Hash     // of body
	plain      io.Reader     // decompressed
	closePlain func()
	sum        hash.Hash // of plain
	pieces     model.PieceHasher
	toParser   *io.PipeWriter
	parsing    errgroup.Group

	layer  model.Layer // complete after Finish, like hashes
	hashes model.Document
}

func (s *restoredStream) openLayer(
	ctx context.Context, encoding ordinary.Encoding, options registry.ReadOptions,
) (err error) {
	desc := s.blobs[s.index]
	s.body, err = s.from.OpenRangeWith(ctx, desc, 0, desc.Size, options)
	if err != nil {
		return err
	}
	s.compressed, s.sum = sha256.New(), sha256.New()
	s.plain, s.closePlain, err = ordinary.Decompress(s, encoding)
	if err != nil {
		s.body.Close()
		return err
	}
	var tar *io.PipeReader
	tar, s.toParser = io.Pipe()
	s.parsing.Go(func() (err error) {
		s.layer, err = parseLayerTar(tar, newTarBudget(desc.Size))
		tar.CloseWithError(err)
		return err
	})
	return nil
}

// Read implements io.Reader for the decompressor. It returns the bytes of body.
func (s *restoredStream) Read(b []byte) (int, error) {
	n, err := s.body.Read(b)
	s.compressed.Write(b[:n])
	s.read += int64(n)
	return n, err
}

func (s *restoredStream) Fill(_ context.Context, buf []byte) (int, error) {
	n, err := io.ReadFull(s.plain, buf)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF { // not errors.Is: a registry's error may wrap them
		return 0, err
	}
	s.sum.Write(buf[:n])
	_, _ = s.pieces.Write(buf[:n])
	if s.read < s.blobs[s.index].Size {
		s.reportProgress(s.index, s.read, false) // the end is reported after the layer was committed
	}
	return s.toParser.Write(buf[:n])
}

// Mark returns none, because neither the decompressor nor the parser can begin in the middle.
func (s *restoredStream) Mark() (*upload.Mark, error) { return nil, nil }

// Finish checks the digests of the compressed and the decompressed layer.
func (s *restoredStream) Finish() (digest.Digest, error) {
	s.toParser.CloseWithError(io.EOF)
	if err := s.parsing.Wait(); err != nil {
		return "", err
	}
	if _, err := io.Copy(io.Discard, s); err != nil { // the digest includes bytes after the end of the compressed data
		return "", err
	}
	if got := digest.NewDigest(digest.SHA256, s.compressed); got != s.blobs[s.index].Digest {
		return "", fmt.Errorf("the bytes that arrived are %s", got)
	}
	l := &s.layer
	l.Digest = digest.NewDigest(digest.SHA256, s.sum)
	if l.Digest != s.original {
		return "", fmt.Errorf("it holds %s, and the image's config says %s", l.Digest, s.original)
	}
	hashes, root := s.pieces.Sum()
	raw, _ := hashes.MarshalBinary() // never fails
	l.Root, l.Hashes = root, digest.FromBytes(raw)
	s.hashes = model.Document{Desc: l.HashesDescriptor(), Raw: raw}
	return l.Digest, l.Validate()
}

func (s *restoredStream) Close() {
	s.toParser.CloseWithError(io.ErrClosedPipe)
	_ = s.parsing.Wait() // Fill or Finish has returned the error if it matters
	s.closePlain()
	s.body.Close()
}

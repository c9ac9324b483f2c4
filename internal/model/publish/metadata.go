package publish

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/modelfacts"
	"github.com/shoal-project/shoal/internal/stream"
)

// ReadMetadata reads what the files in these layers say about the model. It asks the registry only for a few small
// files, and for the headers of the weights.
func ReadMetadata(ctx context.Context, from ImageReader, layers []model.Layer) (model.Metadata, error) {
	sizes, places := map[string]int64{}, map[string]fileInLayer{}
	for _, l := range layers {
		for _, f := range l.Files {
			sizes[f.Path] = f.Size
			places[f.Path] = fileInLayer{layer: blobsOf(l)[0], at: f.Offset, end: f.Offset + f.Size}
		}
	}
	facts, err := modelfacts.Read(ctx, modelfacts.Files{
		Sizes: sizes,
		Open: func(ctx context.Context, path string) (io.ReadCloser, error) {
			r := &headReader{fileInLayer: places[path], step: firstStep}
			r.open = func(off, n int64) (io.ReadCloser, error) { return from.OpenRange(ctx, r.layer, off, n) }
			return r, nil
		},
	})
	return model.Metadata(facts), err
}

// fileInLayer is the part [at, end) of a layer.
type fileInLayer struct {
	layer   ocispec.Descriptor
	at, end int64
}

// firstStep is the size of a headReader's first request in bytes. Most headers of safetensors are shorter.
const firstStep = 64 << 10

// headReader reads a file in ranges that grow. With one request for a whole shard, megabytes would be on their way when
// the reader stops after the header.
type headReader struct {
	fileInLayer
	open func(off, n int64) (io.ReadCloser, error)
	step int64
	body io.ReadCloser // of the current range, or nil
}

// Read implements io.Reader.
func (r *headReader) Read(b []byte) (n int, err error) {
	if r.at == r.end {
		return 0, io.EOF
	}
	if r.body == nil {
		if r.body, err = r.open(r.at, min(r.step, r.end-r.at)); err != nil {
			return 0, err
		}
		r.step *= 4
	}
	n, err = r.body.Read(b)
	if r.at += int64(n); errors.Is(err, io.EOF) {
		err = r.Close()
	}
	return n, err
}

// Close implements io.Closer.
func (r *headReader) Close() (err error) {
	if r.body != nil {
		err, r.body = r.body.Close(), nil
	}
	return err
}

// addMetadata completes the ModelPack config from the layers, which the registry has. They are read instead of the
// source, which may be an image or a hub that limits requests. Nodes need no metadata, so a failure is only a warning.
func (d *destination) addMetadata(ctx context.Context, docs *model.Documents, layers []model.Layer) error {
	from, ok := d.Registry.(ImageReader)
	if !ok {
		return nil // a program's own Registry, which cannot send parts of blobs
	}
	metadata, err := ReadMetadata(ctx, from, layers)
	if err == nil {
		return docs.SetMetadata(layers, metadata)
	}
	if ctx.Err() == nil {
		d.warn("the ModelPack config does not describe the model, because the registry does not send its files: " + err.Error())
	}
	return ctx.Err()
}

// keptModelPack returns the ModelPack manifest that the tag names, if it has the same layers as modelPack. Such a tag
// stays as it is, although another release may have written other metadata: it may be immutable or signed.
// A manifest whose config is lost is not kept.
func (d *destination) keptModelPack(ctx context.Context, modelPack model.Document, tag tagState) (kept model.Document, ok bool, err error) {
	switch {
	case tag.err != nil || tag.size > model.MaxManifest:
		return kept, false, nil
	case tag.names == modelPack.Desc.Digest:
		kept = modelPack
	default:
		kept.Desc = ocispec.Descriptor{MediaType: tag.mediaType, Digest: tag.names, Size: tag.size}
		if kept.Raw, err = content.FetchAll(ctx, d, kept.Desc); err != nil {
			return kept, false, fmt.Errorf("read the tag %s: %w", tag.tag, err)
		}
	}
	var tagged, wanted ocispec.Manifest
	if stream.UnmarshalJSON(kept.Raw, &tagged, stream.ValuesInManifest) != nil ||
		json.Unmarshal(modelPack.Raw, &wanted) != nil {
		return kept, false, nil
	}
	sameLayer := func(a, b ocispec.Descriptor) bool { return a.Digest == b.Digest }
	if tagged.Config.MediaType != wanted.Config.MediaType || !slices.EqualFunc(tagged.Layers, wanted.Layers, sameLayer) {
		return kept, false, nil
	}
	config, err := findContent(ctx, d.Registry, tagged.Config)
	return kept, config == contentIntact, err
}

package image

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/digests"
)

// Metadata has the documents that describe a model image, byte for byte as in the registry. So a node that knows the
// image's digest can verify all of them. It implements oras.ReadOnlyTarget.
type Metadata struct {
	Index    []byte `json:"index,omitempty"`
	Manifest []byte `json:"manifest"`
	Config   []byte `json:"config"`
	Table    []byte `json:"table"`
}

// document returns the field for documents of this type.
func (m *Metadata) document(mediaType string) *[]byte {
	switch {
	case model.IsIndex(mediaType):
		return &m.Index
	case model.IsManifest(mediaType):
		return &m.Manifest
	case mediaType == model.MediaTypeFileTable:
		return &m.Table
	}
	return &m.Config
}

// Image verifies the documents against the image's digest, and returns the image. The file table may have `room`
// bytes.
func (m *Metadata) Image(ctx context.Context, d digest.Digest, room int64) (*Image, error) {
	if int64(len(m.Table)) > room {
		return nil, ErrManyFiles
	}
	resolved, err := model.Resolve(ctx, m, d.String())
	if err != nil {
		return nil, errors.New(err.Error()) // not an OrdinaryError: that would be a statement about the image
	}
	return &Image{Model: resolved, Metadata: m}, nil
}

// Resolve implements content.Resolver for a digest. Whoever fetches the document verifies it against that digest.
func (m *Metadata) Resolve(_ context.Context, reference string) (ocispec.Descriptor, error) {
	desc := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageIndex, Digest: digest.Digest(reference)}
	if len(m.Index) == 0 {
		desc.MediaType = ocispec.MediaTypeImageManifest
	}
	desc.Size = int64(len(*m.document(desc.MediaType)))
	return desc, digests.Check(desc.Digest)
}

// Fetch implements content.Fetcher.
func (m *Metadata) Fetch(_ context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(*m.document(desc.MediaType))), nil
}

// Exists implements content.ReadOnlyStorage.
func (m *Metadata) Exists(_ context.Context, desc ocispec.Descriptor) (bool, error) {
	return digest.FromBytes(*m.document(desc.MediaType)) == desc.Digest, nil
}

// recorder is a repository that keeps the documents that are read from it.
type recorder struct {
	limitedTables
	into *Metadata
}

// Fetch implements content.Fetcher.
func (r recorder) Fetch(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
	body, err := r.limitedTables.Fetch(ctx, desc)
	if err != nil {
		return nil, err
	}
	document := r.into.document(desc.MediaType)
	*document = nil
	return sectionCloser{io.TeeReader(body, appender{document}), body}, nil
}

type appender struct{ to *[]byte }

// Write implements io.Writer.
func (a appender) Write(b []byte) (int, error) {
	*a.to = append(*a.to, b...)
	return len(b), nil
}

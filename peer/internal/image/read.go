package image

import (
	"context"
	"errors"
	"io"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// Read returns the image that `tag` names. A model image has its Metadata. If its file table has more than
// `room` bytes, it is read as an ordinary image.
func Read(ctx context.Context, r *registry.Repository, tag string, room int64) (*Image, error) {
	documents := &Metadata{}
	img, err := resolve(ctx, recorder{limitedTables{r, room}, documents}, tag)
	if err == nil && img.Model != nil {
		img.Metadata = documents
	}
	return img, err
}

func resolve(ctx context.Context, r oras.ReadOnlyTarget, tag string) (*Image, error) {
	resolved, err := model.Resolve(ctx, r, tag)
	if err == nil {
		return &Image{Model: resolved}, nil
	}
	why, ok := errors.AsType[*model.OrdinaryError](err)
	if !ok {
		return nil, err
	}
	return ResolveOrdinary(ctx, r, tag, why)
}

// ResolveOrdinary resolves `tag` as an ordinary image. `why` says why the image cannot be used as a model image.
func ResolveOrdinary(ctx context.Context, r oras.ReadOnlyTarget, tag string, why *model.OrdinaryError) (*Image, error) {
	resolved, err := ordinary.Resolve(ctx, r, tag)
	if err != nil {
		return nil, err
	}
	img := &Image{Ordinary: resolved}
	switch {
	case errors.Is(why.Reason, ErrManyFiles):
		img.Lost, img.Remedy = ErrManyFiles.Error(), "pack its small files into archives"
	case why.MetadataLost:
		img.Lost, img.Remedy = why.Reason.Error(), "`shoal copy` restores what is missing"
	}
	return img, nil
}

// Limits for the file tables that are kept in memory, measured by their size in the registry, in bytes. Each file takes
// 150 bytes of a table in the registry, and three times as much in memory.
const (
	maxTable   = 8 << 20  // of one image
	maxTables  = 24 << 20 // of all images
	smallTable = 1 << 20  // smaller tables are always read: models have a few hundred files
)

// MaxMetadata is the maximum size of all documents of a Metadata in bytes.
const MaxMetadata = 3*model.MaxManifest + maxTable

// ErrManyFiles means that there is no room for the file table of an image.
var ErrManyFiles = errors.New("it has too many files for this node's memory")

// TableRoom returns the maximum size of the next file table. `other` is the size of all other file tables in bytes.
// Example: if they have 20 MiB, there is room for 4 MiB.
func TableRoom(other int64) int64 { return min(maxTable, max(smallTable, maxTables-other)) }

// limitedTables is a repository that refuses file tables of more than `room` bytes. Their images are fetched as
// ordinary ones, which need no file table.
type limitedTables struct {
	*registry.Repository
	room int64
}

// Fetch implements content.Fetcher.
func (l limitedTables) Fetch(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
	if desc.MediaType == model.MediaTypeFileTable && desc.Size > l.room {
		return nil, ErrManyFiles
	}
	return l.Repository.Fetch(ctx, desc)
}

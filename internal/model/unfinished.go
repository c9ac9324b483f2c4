package model

import (
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/oci/digests"
)

// MaxUnfinishedTable limits the file table of a model that is still being packed or copied, in bytes. 256 shards need
// an eighth of it.
const MaxUnfinishedTable = 1 << 20

// Blobs are the blobs of a repository.
type Blobs interface {
	content.Fetcher
	// BlobSize returns the size of a blob in bytes.
	BlobSize(ctx context.Context, d digest.Digest) (int64, error)
}

// FetchUnfinishedTable reads a file table that no manifest lists. It has the finished layers of a model.
func FetchUnfinishedTable(ctx context.Context, from Blobs, table digest.Digest) ([]Layer, error) {
	if err := digests.Check(table); err != nil {
		return nil, err
	}
	size, err := from.BlobSize(ctx, table)
	if err != nil {
		return nil, err
	}
	if size > MaxUnfinishedTable {
		return nil, fmt.Errorf("it has %d bytes, the limit is %d", size, MaxUnfinishedTable)
	}
	raw, err := fetchMetadata(ctx, from, ocispec.Descriptor{MediaType: MediaTypeFileTable, Digest: table, Size: size})
	if err != nil {
		return nil, err
	}
	return ParseFileTable(raw)
}

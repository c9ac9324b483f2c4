package model

import (
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// MaxUnfinishedTable limits the file table of a model that is still being packed or copied, in bytes. 256 shards need
// an eighth of it.
const MaxUnfinishedTable = 1 << 20

// FetchUnfinishedTable reads a file table that no manifest lists. It has the finished layers of a model.
func FetchUnfinishedTable(ctx context.Context, from *registry.Repository, table digest.Digest) ([]Layer, error) {
	if err := digests.Check(table); err != nil {
		return nil, err
	}
	info, err := from.StatBlob(ctx, table, nil)
	if err != nil {
		return nil, err
	}
	if info.Size > MaxUnfinishedTable {
		return nil, fmt.Errorf("it has %d bytes, the limit is %d", info.Size, MaxUnfinishedTable)
	}
	raw, err := fetchMetadata(ctx, from, ocispec.Descriptor{MediaType: MediaTypeFileTable, Digest: table, Size: info.Size})
	if err != nil {
		return nil, err
	}
	return ParseFileTable(raw)
}

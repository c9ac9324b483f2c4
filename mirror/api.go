package mirror

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/internal/fill"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Upstream says how the mirror reads from a registry.
type Upstream = upstreams.Upstream

// Repository is a repository of an upstream, as one account reads it.
type Repository = upstreams.Repository

// UpstreamError says that an upstream registry refused a request or failed.
type UpstreamError = upstreams.UpstreamError

// ACR finds temporary credentials of an instance of Alibaba Cloud Container Registry.
type ACR = upstreams.ACR

// Manifest is a manifest or an index whose digest was checked.
type Manifest = pullapi.Manifest

// Blob is an open blob, which may still be arriving. All readers of a blob share one fill.
type Blob = fill.Blob

// Errors that callers can test for.
var (
	// ErrUnknownUpstream means that no upstream with this name is configured, and no replica names it.
	ErrUnknownUpstream = upstreams.ErrUnknownUpstream
	// ErrStopped means that the mirror is shutting down.
	ErrStopped = background.ErrStopped
	// ErrWrongBytes means that upstream sent content that does not match the requested digest.
	ErrWrongBytes = upstreams.ErrWrongBytes
)

// Blob opens a blob, and starts its fill if necessary. It returns when the size is known. The caller closes the blob.
// The error may be ErrUnknownUpstream, an *UpstreamError, store.ErrNoSpace or ErrStopped.
func (m *Mirror) Blob(ctx context.Context, repo Repository, d digest.Digest) (*Blob, error) {
	return m.blobs.Blob(ctx, repo, d)
}

// Stat returns the size of a blob in bytes without starting its fill. The errors are those of Blob.
func (m *Mirror) Stat(ctx context.Context, repo Repository, d digest.Digest) (int64, error) {
	return m.blobs.Stat(ctx, repo, d)
}

// Segments returns the hashes of a blob's segments, beginning with segment number `from`. It waits for the first one
// until ctx ends. The errors are those of Blob and Blob.Wait.
func (m *Mirror) Segments(ctx context.Context, repo Repository, d digest.Digest, from int) (model.SegmentList, error) {
	return m.blobs.Segments(ctx, repo, d, from)
}

// Manifest returns the manifest with this tag or sha256 digest. While upstream is down, it is the last known one. The
// error may be ErrUnknownUpstream, ErrWrongBytes, ErrStopped or an *UpstreamError.
func (m *Mirror) Manifest(ctx context.Context, repo Repository, reference string) (Manifest, error) {
	return m.manifests.Manifest(ctx, repo, reference)
}

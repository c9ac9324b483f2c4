package mirror

import (
	"context"
	"io"
	"net/http"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/internal/sharedendpoint"
)

// SharedEndpoint says how the mirror answers the clients of Hugging Face and ModelScope.
type SharedEndpoint = sharedendpoint.Settings

// SharedHandler answers these clients. It needs Config.SharedEndpoint, and identifies nobody.
func (m *Mirror) SharedHandler() http.Handler { return m.shared }

// notesQuota returns how many bytes of the quota are for the notes of the shared endpoint.
func (c Config) notesQuota() int64 {
	if c.SharedEndpoint == nil {
		return 0
	}
	return manifestQuota(c.Quota) / 2
}

func (m *Mirror) openSharedEndpoint() (err error) {
	if m.cfg.SharedEndpoint == nil {
		return nil
	}
	m.shared, err = sharedendpoint.New(sharedendpoint.Config{
		Settings: *m.cfg.SharedEndpoint, Blobs: m.blobs, Upstreams: m.upstreams, Runner: m.runner, FindInImage: m.findInImage,
		Notes:    manifests.NewNotes(filepath.Join(m.cfg.Dir, "shared"), m.cfg.notesQuota(), m.manifestWriter, m.log),
		Requests: m.metrics.sharedRequests, ReadBytes: m.metrics.sharedRead, SentBytes: m.metrics.sharedSent, Logger: m.log,
	})
	return err
}

// maxTable is the size of the largest file table that is searched: that of about 40,000 files.
const maxTable = 8 << 20

// findInImage implements sharedendpoint.Config.FindInImage.
func (m *Mirror) findInImage(ctx context.Context, repository string, sum digest.Digest, size int64) modelhub.OpenRange {
	for image, read := range m.knownImages() {
		if image.source != repository || read.table == "" {
			continue
		}
		layers, _ := m.access.ReadTable(ctx, read.repo, read.table, maxTable) // the source has the file, too
		for _, layer := range layers {
			for _, f := range layer.Files {
				if f.SHA256 == sum && f.Size == size && read.blobs[layer.Digest] {
					return func(ctx context.Context, off, n int64, throttled func()) (io.ReadCloser, error) {
						return m.openLayer(ctx, read.repo, layer, f.Offset+off, n, throttled)
					}
				}
			}
		}
	}
	return nil
}

// openLayer returns n bytes of a layer. It stores no layer, because nodes that began with a draft never ask for it.
func (m *Mirror) openLayer(
	ctx context.Context, repo Repository, layer model.Layer, off, n int64, throttled func(),
) (io.ReadCloser, error) {
	if !m.blobs.Stores(repo, layer.Digest) {
		up, err := m.upstreams.Find(repo.Upstream)
		if err != nil {
			return nil, err
		}
		client, err := up.Quick.Client(repo)
		if err != nil {
			return nil, err
		}
		desc := ocispec.Descriptor{Digest: layer.Digest, Size: layer.Size}
		return client.OpenRangeWith(ctx, desc, off, n, registry.ReadOptions{Throttled: throttled})
	}
	blob, err := m.Blob(ctx, repo, layer.Digest)
	if err != nil {
		return nil, err
	}
	content, w := io.Pipe()
	copyRange := func(context.Context) {
		defer blob.Close()
		w.CloseWithError(blob.CopyRange(ctx, w, off, n))
	}
	if !m.runner.Start(copyRange) {
		blob.Close()
		return nil, ErrStopped
	}
	return content, nil
}

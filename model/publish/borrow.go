package publish

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/internal/upload"
)

// Lender is an image in another repository of the target's registry, whose layers spare Pack the
// reading of the source. Pack believes nothing about it. It reads the files there, compares them
// with the source's hashes, and computes all digests itself.
type Lender struct {
	Repository *Repository
	Image      *model.Image
}

// layerWith returns the layer that claims to have these files. l may be nil.
func (l *Lender) layerWith(files []model.File) (lentLayer, bool) {
	if l == nil || slices.ContainsFunc(files, lacksHash) {
		return lentLayer{}, false
	}
	for _, layer := range l.Image.Layers {
		if slices.EqualFunc(files, layer.Files, sameContent) {
			return lentLayer{l.Repository, layer}, true
		}
	}
	return lentLayer{}, false
}

// lacksHash reports whether other content could be made to fit a file's checksum, as with a CRC.
func lacksHash(f model.File) bool {
	return !strings.HasPrefix(f.Checksum, "sha256:") && !strings.HasPrefix(f.Checksum, "git-blob:")
}

// lentLayer is a layer of a Lender as a Source.
type lentLayer struct {
	repo  *Repository
	layer model.Layer
}

func (l lentLayer) List(context.Context) ([]model.File, error) {
	return FilesOf([]model.Layer{l.layer}), nil
}

func (l lentLayer) Open(ctx context.Context, path string, offset int64) (io.ReadCloser, error) {
	i, found := slices.BinarySearchFunc(l.layer.Files, path, func(f model.TarFile, path string) int {
		return strings.Compare(f.Path, path)
	})
	if !found {
		return nil, fmt.Errorf("layer %s has no such file", l.layer.Digest)
	}
	f := l.layer.Files[i]
	if offset == f.Size { // a range cannot be empty
		return io.NopCloser(strings.NewReader("")), nil
	}
	return l.repo.OpenRange(ctx, blobsOf(l.layer)[0], f.Offset+offset, f.Size-offset)
}

// borrowLayer checks a lent layer, and makes it layer i. It is sent only if it cannot be mounted.
func (p *packer) borrowLayer(ctx context.Context, i int, lent lentLayer, state *layerState) (model.Layer, error) {
	stream := newLayerStream(lent, p.layers[i], p.groups[i], new(streamCounts))
	defer stream.close()
	for buf := make([]byte, upload.Block); stream.at < stream.layer.Size; {
		p.reportProgress(i, stream.at, false)
		if _, err := stream.fillBuffer(ctx, buf); err != nil {
			return model.Layer{}, err
		}
	}
	layer, hashes := stream.describeLayer()
	if target, ok := p.target.(*Repository); ok {
		mounted, err := target.MountBlob(ctx, layer.Digest, lent.repo.Reference.Repository)
		if err != nil {
			return model.Layer{}, err
		}
		if mounted {
			return p.finishLayer(ctx, i, layer, hashes, state)
		}
	}
	return p.uploadLayer(ctx, i, lent, state)
}

package publish

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Lender is an image in another repository of the target's registry, whose layers spare Pack the
// reading of the source. The caller has made sure that the source's login may read their files.
type Lender struct {
	Repository *registry.Repository
	Image      *model.Image
	// IsProven means that the caller has seen the image being made from the source. Otherwise Pack believes nothing
	// about it: it reads the files there, compares them with the source's hashes, and computes all digests itself.
	IsProven bool
}

// Lenders are tried in their order.
type Lenders []Lender

// layerWith returns a layer that claims to have these files.
func (all Lenders) layerWith(files []model.File) (lentLayer, bool) {
	if slices.ContainsFunc(files, LacksHash) {
		return lentLayer{}, false
	}
	for _, l := range all {
		for _, layer := range l.Image.Layers {
			if slices.EqualFunc(files, layer.Files, sameContent) {
				return lentLayer{l, layer}, true
			}
		}
	}
	return lentLayer{}, false
}

// findIntact is layerWith, unless the registry has lost a part of that layer. Only an upload repairs it.
func (all Lenders) findIntact(ctx context.Context, files []model.File) (lentLayer, bool) {
	lent, ok := all.layerWith(files)
	if ok {
		ok, _ = hasLayer(ctx, lent.Repository, lent.layer) // the upload reports an outage
	}
	return lent, ok
}

// MissingBytes returns the size of the layers that a Pack of these files cannot borrow.
func (all Lenders) MissingBytes(files []model.File, rules model.Rules) (size int64, err error) {
	layers, groups, err := rules.PlanLayers(files)
	for i := range layers {
		if _, ok := all.layerWith(groups[i]); !ok {
			size += layers[i].Size
		}
	}
	return size, err
}

// Close closes their repositories.
func (all Lenders) Close() {
	for _, l := range all {
		l.Repository.Close()
	}
}

// List implements Source. The files have the checksums that their source has listed.
func (l Lender) List(context.Context) (files []model.File, _ error) {
	for _, layer := range l.Image.Layers {
		for _, f := range layer.Files {
			checksum := cmp.Or(f.SourceChecksum, f.SHA256.String())
			files = append(files, model.File{Path: f.Path, Size: f.Size, Executable: f.Executable, Checksum: checksum})
		}
	}
	return files, nil
}

// Open implements Source.
func (l Lender) Open(
	ctx context.Context, path string, offset int64, caller readahead.Caller,
) (io.ReadCloser, error) {
	for _, layer := range l.Image.Layers {
		i, found := slices.BinarySearchFunc(layer.Files, path, func(f model.TarFile, path string) int {
			return strings.Compare(f.Path, path)
		})
		if !found {
			continue
		}
		f := layer.Files[i]
		if offset == f.Size { // a range cannot be empty
			return io.NopCloser(strings.NewReader("")), nil
		}
		options := registry.ReadOptions{Throttled: caller.Throttled}
		return l.Repository.OpenRangeWith(ctx, blobsOf(layer)[0], f.Offset+offset, f.Size-offset, options)
	}
	return nil, errors.New("the image has no such file")
}

// LacksHash reports whether other content could be made to fit a file's checksum, as with a CRC.
func LacksHash(f model.File) bool {
	kind, _, _ := strings.Cut(f.Checksum, ":")
	return !slices.Contains([]string{"sha256", "git-blob", "sha1", "xet"}, kind)
}

// lentLayer is a layer of a Lender.
type lentLayer struct {
	Lender
	layer model.Layer
}

// mount reports whether the target has taken blobs of the lender without an upload.
func (p *packer) mount(ctx context.Context, from lentLayer, blobs ...digest.Digest) (mounted bool, err error) {
	target, mounted := p.target.(*registry.Repository)
	for i := 0; mounted && err == nil && i < len(blobs); i++ {
		mounted, err = target.MountBlob(ctx, blobs[i], from.Repository.Reference.Repository)
	}
	return mounted, err
}

// borrowLayer makes a lent layer layer i. It is sent only if it cannot be mounted.
func (p *packer) borrowLayer(ctx context.Context, i int, lent lentLayer, state *layerState) (model.Layer, error) {
	if lent.IsProven {
		if mounted, err := p.mount(ctx, lent, lent.layer.Digest, lent.layer.Hashes); mounted || err != nil {
			return p.reuseLayer(i, lent.layer, err)
		}
		return p.uploadLayer(ctx, i, lent, state)
	}
	stream := newLayerStream(lent, p.layers[i], p.groups[i], new(streamCounts))
	stream.meter, stream.ahead.caller = p.meter, p.caller
	defer stream.close()
	for buf := make([]byte, upload.Block); stream.at < stream.layer.Size; {
		p.reportProgress(i, stream.at, false)
		if _, err := stream.fillBuffer(ctx, buf); err != nil {
			return model.Layer{}, err
		}
	}
	layer, hashes := stream.describeLayer()
	switch mounted, err := p.mount(ctx, lent, layer.Digest); {
	case err != nil:
		return model.Layer{}, err
	case mounted:
		return p.finishLayer(ctx, i, layer, hashes, state)
	}
	return p.uploadLayer(ctx, i, lent, state)
}

package publish

import (
	"context"
	"log/slog"
	"slices"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
)

// This file is for images of which a registry has lost a part.

// ListParts returns the manifests and blobs of the image root, without signatures, other referrers
// and the ModelPack manifest. It reads only the manifests. If one of them is missing, the error
// wraps errdef.ErrNotFound.
func ListParts(
	ctx context.Context, from *registry.Repository, root ocispec.Descriptor,
) ([]ocispec.Descriptor, error) {
	g := newGraphReader(from, slog.New(slog.DiscardHandler))
	g.skipsReferrers = true
	if err := g.addRoot(ctx, root); err != nil {
		return nil, err
	}
	var parts []ocispec.Descriptor
	for _, m := range g.graph.manifests {
		parts = append(parts, m.Desc)
	}
	for _, b := range g.graph.blobs {
		parts = append(parts, ocispec.Descriptor{MediaType: b.MediaType, Digest: b.Digest, Size: b.Size})
	}
	return parts, nil
}

// findExpectedLayers returns the layers of the image cfg.Expect, or nil if no manifest tells them.
// Without this hint, the loss of a small file table would make Pack send all weights again.
func (p *packer) findExpectedLayers(ctx context.Context, cfg PackConfig) []ocispec.Descriptor {
	if cfg.Expect == "" {
		return nil
	}
	var manifests []ocispec.Descriptor
	if root, err := p.target.Resolve(ctx, cfg.Expect.String()); err == nil {
		var index ocispec.Index
		if fetchJSON(ctx, p.target, root, &index) == nil && len(index.Manifests) > 0 {
			manifests = append(manifests, index.Manifests[0])
		}
	}
	if modelPack, err := p.target.Resolve(ctx, cfg.Tag+model.ModelPackSuffix); err == nil {
		manifests = append(manifests, modelPack)
	}
	fits := func(listed ocispec.Descriptor, planned model.Layer) bool {
		return listed.Size == planned.Size && listed.Digest.Validate() == nil
	}
	for _, desc := range manifests {
		var m ocispec.Manifest
		if fetchJSON(ctx, p.target, desc, &m) == nil && slices.EqualFunc(m.Layers, p.layers, fits) {
			return m.Layers
		}
	}
	return nil
}

// hasExpectedLayer reports whether the registry still has layer i of the expected image.
func (p *packer) hasExpectedLayer(ctx context.Context, i int) bool {
	if p.expected == nil {
		return false
	}
	state, _ := findContent(ctx, p.target, p.expected[i]) // after an error, the layer is sent
	return state == contentIntact
}

// describeExpectedLayer computes the metadata of layer i from the source, and sends only that. It
// returns false if the files give another layer than the expected one.
func (p *packer) describeExpectedLayer(
	ctx context.Context, i int, state *layerState,
) (model.Layer, bool, error) {
	u := &layerUpload{packer: p, from: p.source, index: i, state: state}
	_, d, err := upload.Measure(ctx, upload.Blob{Size: p.layers[i].Size, Open: u.openStream}, p.caller)
	if err != nil || d != p.expected[i].Digest {
		return model.Layer{}, false, err
	}
	layer, err := p.finishLayer(ctx, i, u.finished, u.hashes, state)
	return layer, err == nil, err
}

// repairsMetadata reports whether the tag names the expected image, whose files the registry cannot
// tell. Only the digest then shows whether the source has the same ones.
func (p *packer) repairsMetadata(ctx context.Context, cfg PackConfig) bool {
	if cfg.Expect == "" || p.dest.lookUpTag(ctx, cfg.Tag).names != cfg.Expect {
		return false
	}
	_, err := model.Resolve(ctx, p.target, cfg.Expect.String())
	return err != nil
}

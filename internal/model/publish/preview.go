package publish

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// LayerPlan says how Pack would divide files into layers.
type LayerPlan struct {
	// Layers are the layers of the image. Their digests are not known yet.
	Layers []model.Layer
	groups [][]model.File
}

// PlanLayers divides files into layers as Pack does. The error may be a *model.PathError.
func PlanLayers(files []model.File) (*LayerPlan, error) {
	layers, groups, err := model.PlanLayers(files)
	if err != nil {
		return nil, err
	}
	return &LayerPlan{layers, groups}, nil
}

// FindReusable returns the layers that target has already and that Pack would neither read nor
// send. The result has an element for each of p.Layers, which is empty if target lacks the layer.
// It reads only manifests and file tables. Unlike Pack, it returns all errors of the registry.
func (p *LayerPlan) FindReusable(ctx context.Context, target TagLister, tag string) ([]model.Layer, error) {
	images, err := readRepositoryLayers(ctx, target, tag, p.groups)
	if err != nil {
		return nil, err
	}
	found := make([]model.Layer, len(p.Layers))
	for i, files := range p.groups {
		if found[i], _, err = images.findSame(ctx, files); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// ListImage returns the digest of an image, and the blobs that Copy would copy, each once. toTag is
// the tag of the copy. It reads only manifests. Errors are those of Copy.
func ListImage(ctx context.Context, from *registry.Repository, reference, toTag string) (digest.Digest, []ocispec.Descriptor, error) {
	root, err := from.Resolve(ctx, reference)
	if err != nil {
		return "", nil, fmt.Errorf("image %s of %s: %w", reference, from.Name(), err)
	}
	reader := newGraphReader(from, slog.New(slog.DiscardHandler))
	graph, err := reader.readGraph(ctx, root, reference, toTag+model.ModelPackSuffix)
	if err != nil {
		return "", nil, err
	}
	return graph.root.Desc.Digest, graph.blobs, nil
}

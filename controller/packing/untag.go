package packing

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// untagImage deletes both tags of the image d. If d is "", they go whatever they name.
func untagImage(ctx context.Context, repo *registry.Repository, tag string, d digest.Digest) error {
	modelPack := tag + model.ModelPackSuffix
	if d != "" {
		desc, err := repo.Resolve(ctx, tag)
		if errors.Is(err, errdef.ErrNotFound) { // a stale answer may hide the tag of another image
			return ignoreNotFound(untagLoneModelPack(ctx, repo, modelPack, d))
		}
		if err != nil {
			return err
		}
		if isOurs := desc.Digest == d || fleetregistry.IsHalfRemoved(ctx, tag, desc.Digest); !isOurs {
			return nil
		}
	}
	// The image's tag goes last, because it tells the next try whose tags these are.
	if err := removeTag(ctx, repo, modelPack); err != nil {
		return err
	}
	return removeTag(ctx, repo, tag)
}

// removeTag is RemoveTag, but also for a tag that cannot be read because its manifest is lost.
func removeTag(ctx context.Context, repo *registry.Repository, tag string) error {
	if ignoreNotFound(repo.Untag(ctx, tag)) == nil {
		return nil
	}
	return fleetregistry.RemoveTag(ctx, repo, tag)
}

// untagLoneModelPack deletes a ModelPack tag if it lists the layers of the image d. It would keep
// them in the registry after somebody has deleted the image's own tag.
func untagLoneModelPack(ctx context.Context, repo *registry.Repository, tag string, d digest.Digest) error {
	tagged, err := repo.GetManifest(ctx, tag)
	if err != nil {
		return err
	}
	if fleetregistry.IsHalfRemoved(ctx, tag, digest.FromBytes(tagged.Content)) {
		return removeTag(ctx, repo, tag)
	}
	layers, err := layersOf(ctx, repo, d.String())
	if _, isOrdinary := errors.AsType[*model.OrdinaryError](err); isOrdinary {
		return nil
	} else if err != nil {
		return err
	}
	var m ocispec.Manifest
	if err := json.Unmarshal(tagged.Content, &m); err != nil { // GetManifest has applied the limits
		return err
	}
	same := func(listed ocispec.Descriptor, l model.Layer) bool { return listed.Digest == l.Digest }
	if isOfImage := slices.EqualFunc(m.Layers, layers, same); !isOfImage {
		return nil
	}
	return removeTag(ctx, repo, tag)
}

func ignoreNotFound(err error) error {
	if errors.Is(err, errdef.ErrNotFound) {
		return nil
	}
	return err
}

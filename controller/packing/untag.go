package packing

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/model"
)

// untagImage deletes both tags of the image d. If d is "", they go whatever they name.
func untagImage(ctx context.Context, repo *registry.Repository, tag string, d digest.Digest) error {
	modelPack := tag + model.ModelPackSuffix
	if d != "" {
		desc, err := repo.Resolve(ctx, tag)
		if errors.Is(err, errdef.ErrNotFound) { // a stale answer may hide the tag of another image
			return ignoreNotFound(untagLoneModelPack(ctx, repo, modelPack, d))
		}
		if namesImage := err == nil && desc.Digest == d; !namesImage {
			return err
		}
	}
	// The image's tag goes last, because it tells the next try whose tags these are.
	if err := ignoreNotFound(repo.Untag(ctx, modelPack)); err != nil {
		_, readErr := repo.Resolve(ctx, modelPack)
		if mayExist := !errors.Is(readErr, errdef.ErrNotFound); mayExist {
			return err
		}
	}
	return ignoreNotFound(repo.Untag(ctx, tag))
}

// untagLoneModelPack deletes a ModelPack tag if it lists the layers of the image d. It would keep
// them in the registry after somebody has deleted the image's own tag.
func untagLoneModelPack(ctx context.Context, repo *registry.Repository, tag string, d digest.Digest) error {
	tagged, err := repo.GetManifest(ctx, tag)
	if err != nil {
		return err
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
	return repo.Untag(ctx, tag)
}

func ignoreNotFound(err error) error {
	if errors.Is(err, errdef.ErrNotFound) {
		return nil
	}
	return err
}

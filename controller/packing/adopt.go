package packing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source"
)

// ErrWrongRecord means that a task cannot have given the image that a record names.
var ErrWrongRecord = errors.New("the record of this version is wrong")

// compareTime is how long an adoption waits for a source, which may be gone.
const compareTime = 20 * time.Second

// Adopt takes an image that t.To has for the result of t, and gives it the tag. It reads no weights,
// and works without the source. The result is never HashedAll.
//
// The error wraps ErrImageLost if a part of the image is missing, or ErrWrongRecord. Other errors
// are those of Pack.
func (p *Packer) Adopt(ctx context.Context, t Task, image v1alpha1.PackedImage) (Result, error) {
	// Only packing it again can show that one image comes from another.
	isOtherImage := t.Source.Image != nil && record.PinOf(t.Source) != "" && image.Digest != image.Revision
	if image.Digest == "" || isOtherImage {
		return Result{}, ErrImageLost
	}
	repo, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return Result{}, err
	}
	defer repo.Close()
	desc, err := repo.Resolve(ctx, image.Digest)
	if errors.Is(err, errdef.ErrNotFound) {
		return Result{}, ErrImageLost
	} else if err != nil {
		return Result{}, err
	}
	result, err := p.checkAndTag(ctx, t, repo, image)
	if err != nil && errors.Is(checkWhole(ctx, repo, desc), ErrImageLost) {
		return Result{}, ErrImageLost
	}
	return result, err
}

// checkAndTag copies the image onto itself, which sends nothing, and fails if a part is missing.
func (p *Packer) checkAndTag(ctx context.Context, t Task, repo *registry.Repository, image v1alpha1.PackedImage) (Result, error) {
	d := digest.Digest(image.Digest)
	t.Rules = rulesOf(image)
	cfg := publish.CopyConfig{
		From: repo, To: repo, Tag: image.Digest, ToTag: t.To.Tag, Verbatim: true, KeepTag: t.KeepTag,
		Meter: t.Meter,
	}
	result := Result{Digest: d, Revision: image.Revision, Rules: t.Rules}
	if t.Source.Image != nil {
		cfg.CheckSize = t.checkSize
	} else {
		listed := p.listRevision(ctx, t, image)
		layers, err := checkAdopted(ctx, t, repo, image, listed.files)
		if err != nil {
			return Result{}, err
		}
		result.LeftOut = describeLeftOut(listed.source)
		result.Verified = publish.DescribeVerification(listed.source, publish.WithKnownChecksums(listed.files, layers))
	}
	if err := removeOtherModelPack(ctx, t, repo, d); err != nil {
		return Result{}, err
	}
	copied, err := p.copyImage(ctx, cfg, func(Progress) {})
	result.Bytes = copied.Bytes
	return result, err
}

func rulesOf(image v1alpha1.PackedImage) model.Rules {
	return cmp.Or(model.Rules(image.PackingRules), model.Rules1)
}

// checkAdopted compares the files of an image with the patterns and the limit of t, and with the
// files of the source unless these are nil. It returns the image's layers.
func checkAdopted(
	ctx context.Context, t Task, repo *registry.Repository, image v1alpha1.PackedImage, files []model.File,
) ([]model.Layer, error) {
	found, err := model.Resolve(ctx, repo, image.Digest)
	if _, isOrdinary := errors.AsType[*model.OrdinaryError](err); isOrdinary {
		return nil, fmt.Errorf("%w: %s is no model image", ErrWrongRecord, image.Digest)
	} else if err != nil {
		return nil, err
	}
	patterns := source.Globs{Include: texts(t.Source.Include), Exclude: texts(t.Source.Exclude), Rules: t.Rules}
	inImage := publish.FilesOf(found.Layers)
	for _, f := range inImage {
		if !patterns.Match(f.Path) {
			return nil, fmt.Errorf("%w: its image has the file %.200q, which the patterns leave out", ErrWrongRecord, f.Path)
		}
	}
	if err := t.checkSize(sizeOf(inImage)); err != nil {
		return nil, err
	}
	if files == nil {
		return found.Layers, nil
	}
	_, err = publish.CheckTag(ctx, repo, image.Digest, "", files)
	if _, differs := errors.AsType[*publish.TagError](err); differs {
		return nil, fmt.Errorf("%w: its image has other files than the revision %s", ErrWrongRecord, image.Revision)
	}
	return found.Layers, err
}

// listRevision returns the closed listing of an image's revision. It is zero if the source has none.
func (p *Packer) listRevision(ctx context.Context, t Task, image v1alpha1.PackedImage) listing {
	ctx, cancel := context.WithTimeout(ctx, compareTime)
	defer cancel()
	l, err := p.list(ctx, t.pinnedTo(image))
	if err != nil {
		return listing{}
	}
	defer l.close()
	if l.revision != image.Revision || t.isBranch(l.revision) {
		return listing{}
	}
	return l
}

// removeOtherModelPack removes the ModelPack tag if the version's tag is about to move to d. It would
// describe the other image, and keep its layers.
func removeOtherModelPack(ctx context.Context, t Task, repo *registry.Repository, d digest.Digest) error {
	if t.KeepTag {
		return nil
	}
	switch tagged, err := repo.Resolve(ctx, t.To.Tag); {
	case errors.Is(err, errdef.ErrNotFound):
		return nil
	case err != nil || tagged.Digest == d:
		return err
	}
	return fleetregistry.RemoveTag(ctx, repo, t.To.Tag+model.ModelPackSuffix)
}

func texts(patterns []v1alpha1.Glob) (all []string) {
	for _, p := range patterns {
		all = append(all, string(p))
	}
	return all
}

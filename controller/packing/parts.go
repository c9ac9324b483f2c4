package packing

import (
	"context"
	"errors"
	"fmt"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

const (
	// parallelChecks is low, because the hub checks several images at once.
	parallelChecks = 4
	// maxKeptParts is enough for each model image, and takes about 200 KiB.
	maxKeptParts = 4 * model.MaxLayers
)

// DamageError means that a registry has lost a manifest or a blob of an image. It is an ErrImageLost.
type DamageError struct {
	part string
	// copyErr is why a copy from another registry has failed, or nil.
	copyErr error
}

// Error implements error.
func (e *DamageError) Error() string {
	text := "the registry has lost " + e.part
	if e.copyErr != nil {
		text += ", and copying it fails: " + e.copyErr.Error()
	}
	return text
}

// Unwrap returns ErrImageLost, and the error of the copy.
func (e *DamageError) Unwrap() error { return errors.Join(ErrImageLost, e.copyErr) }

// Parts remembers the manifests and blobs of one image between checks, because registries count
// each read of a manifest as a pull. The zero value is ready for use, by one goroutine at a time.
type Parts struct{ all []ocispec.Descriptor }

// checkWhole returns nil if repo can send each manifest and blob of the image desc. The error is a
// *DamageError, and so an ErrImageLost, only if an answer has shown a loss.
func checkWhole(ctx context.Context, repo *registry.Repository, desc ocispec.Descriptor) error {
	return new(Parts).check(ctx, repo, desc.Digest.String())
}

// check is checkWhole for the image with a digest. It costs one request for each part.
func (p *Parts) check(ctx context.Context, repo *registry.Repository, image string) error {
	all := p.all
	if all == nil {
		root, err := repo.Resolve(ctx, image)
		if err == nil {
			all, err = publish.ListParts(ctx, repo, root)
		}
		if err != nil {
			return asDamage(err, "a manifest of the image")
		}
	}
	if len(all) <= maxKeptParts {
		p.all = all
	}
	return concurrent.Each(ctx, all, parallelChecks, func(ctx context.Context, part ocispec.Descriptor) error {
		return checkPart(ctx, repo, part)
	})
}

func checkPart(ctx context.Context, repo *registry.Repository, part ocispec.Descriptor) error {
	if model.IsManifest(part.MediaType) {
		_, err := repo.CurrentDigest(ctx, part.Digest.String(), part.Digest)
		return asDamage(err, "the manifest "+part.Digest.String())
	}
	err := repo.Check(ctx, part)
	if errors.Is(err, registry.ErrUnread) { // its size is right, and this login cannot learn more
		return nil
	}
	return asDamage(err, "the blob "+part.Digest.String())
}

// asDamage returns a *DamageError if err proves that a part is lost, and otherwise err.
func asDamage(err error, part string) error {
	isMissing := errors.Is(err, errdef.ErrNotFound)
	isUnusable := errors.Is(err, registry.ErrDamaged)
	if isMissing || isUnusable {
		return &DamageError{part: part}
	}
	return err
}

// warnOfLoss reports a warning, and returns a function that keeps it in all later reports. A quick
// repair would otherwise hide that a registry loses data.
func warnOfLoss(reference string, report func(Progress)) func(Progress) {
	warning := fmt.Sprintf("a part of %s was lost: "+
		"check the registry's storage, and how it collects garbage\n", reference)
	report(Progress{Warnings: warning})
	return func(p Progress) {
		p.Warnings = warning + p.Warnings
		report(p)
	}
}

// ImageBytes returns the size of the manifests and blobs of an image.
func ImageBytes(ctx context.Context, repo *registry.Repository, root ocispec.Descriptor) (size int64, _ error) {
	parts, err := publish.ListParts(ctx, repo, root)
	for _, part := range parts {
		size += part.Size
	}
	return size, err
}

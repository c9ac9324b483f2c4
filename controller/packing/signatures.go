package packing

import (
	"context"
	"errors"
	"path"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// CopySignatures gives t.To the signatures that another registry has for the image, and returns how many were new.
func (p *Packer) CopySignatures(ctx context.Context, t CopyTask, from registries.Location) (copied int, err error) {
	source, err := p.Registries.Open(ctx, t.Namespace, from)
	if err != nil {
		return 0, err
	}
	defer source.Close()
	target, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return 0, err
	}
	defer target.Close()
	return publish.CopySignatures(ctx, source, target, t.Digest)
}

// SignedFiles returns the description of the image d if it has a file model.sig, and otherwise nil.
func SignedFiles(ctx context.Context, repo *registry.Repository, d digest.Digest) (*model.Image, error) {
	image, err := model.Resolve(ctx, repo, d.String())
	if _, ordinary := errors.AsType[*model.OrdinaryError](err); ordinary {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for _, l := range image.Layers {
		if slices.ContainsFunc(l.Files, func(f model.TarFile) bool { return path.Base(f.Path) == "model.sig" }) {
			return image, nil
		}
	}
	return nil, nil
}

package packing

import (
	"context"
	"fmt"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/sourcescope"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
)

// CheckSource returns an error unless the source of a packed model still has the revision from which it was packed. It
// lists the files, and reads none of them.
func (p *Packer) CheckSource(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	revision, err := p.readRevision(ctx, NewTask(md, registries.Location{}))
	if err == nil && revision != md.Status.Revision {
		return fmt.Errorf("the source has changed: its revision is %s, and was %s", revision, md.Status.Revision)
	}
	return err
}

// readRevision returns the Result.Revision that a packing would have.
func (p *Packer) readRevision(ctx context.Context, t Task) (string, error) {
	if t.Source.Image != nil {
		from, tagOrDigest, err := registries.ImageLocation(t.Source.Image)
		if err != nil {
			return "", err
		}
		repo, err := p.Registries.Open(ctx, t.Namespace, from)
		if err != nil {
			return "", err
		}
		defer repo.Close()
		desc, err := repo.Resolve(ctx, tagOrDigest)
		return desc.Digest.String(), err
	}
	ctx = sourcescope.With(ctx, sourcescope.Scope{Namespace: t.Namespace, Roles: p.Registries.Roles, Rules: t.Rules})
	source, err := p.OpenSource(ctx, t.Source, p.Registries.RefreshingSecret(t.Namespace, sources.SecretName(t.Source)))
	if err != nil {
		return "", err
	}
	if c, ok := source.(interface{ Close() }); ok {
		defer c.Close()
	}
	files, err := source.List(ctx)
	if err != nil {
		return "", err
	}
	return sources.Revision(source, files), nil
}

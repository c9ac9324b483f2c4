package packing

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// CheckRepackable returns nil only if the source of t has just shown that it can send every part of an
// image, and a new packing would accept them. Call it before the image is freed. A list is no proof: it
// also shows archived objects, and an index outlasts the manifests that it names.
func (p *Packer) CheckRepackable(ctx context.Context, t Task, image v1alpha1.PackedImage) error {
	if t.isBranch(image.Revision) {
		return errNoCommit
	}
	t = t.pinnedTo(image)
	t.Expect = "" // a model wakes with the checks for logins and links of a new one
	if t.Source.Image != nil {
		return p.checkSourceImage(ctx, t, image.Revision)
	}
	l, err := p.list(ctx, t)
	if err != nil {
		return err
	}
	defer l.close()
	if moved := (sourceCheck{revision: image.Revision}).checkRevision(l.revision); moved != nil {
		if err := p.compareFiles(ctx, t, l, image); err != nil { // a bucket may only have new ETags
			return fmt.Errorf("%w; %w", moved, err)
		}
	}
	if err := l.probe(ctx, len(l.files)); err != nil {
		return p.noteDenied(ctx, t, err)
	}
	return publish.CheckLogins(ctx, l.source, l.files)
}

// checkSourceImage checks all manifests and blobs of the image with the digest `revision`.
func (p *Packer) checkSourceImage(ctx context.Context, t Task, revision string) error {
	from, _, err := registries.ImageLocation(t.Source.Image)
	if err != nil {
		return err
	}
	repo, err := p.Registries.Open(ctx, t.Namespace, from)
	if err != nil {
		return err
	}
	defer repo.Close()
	err = new(Parts).check(ctx, repo, revision)
	if damage, ok := errors.AsType[*DamageError](err); ok {
		return fmt.Errorf("its source has lost %s", damage.part)
	}
	return errors.Join(err, repo.Unread()) // a login that sees only sizes cannot copy the image
}

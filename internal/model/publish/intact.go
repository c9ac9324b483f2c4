package publish

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/oci/registry"
)

// A push or a copy does not rely on a registry's word that it has a blob or a manifest. What the registry cannot send is
// sent again, which repairs it in some cases. If it is still damaged after that, the push fails.

// contentState says how a repository has a blob or a manifest.
type contentState int

const (
	contentAbsent contentState = iota
	contentDamaged
	contentIntact // as far as registry.Repository.Check can tell
)

// findContent returns how target has a blob or a manifest. The state is contentAbsent after an error.
func findContent(ctx context.Context, target content.ReadOnlyStorage, desc ocispec.Descriptor) (contentState, error) {
	// Harbor keeps a blob from its garbage collection after a HEAD, so Check alone is not enough.
	if there, err := target.Exists(ctx, desc); err != nil || !there {
		return contentAbsent, err
	}
	repo, ok := target.(*registry.Repository)
	if !ok { // a program's own Registry
		return contentIntact, nil
	}
	switch err := repo.Check(ctx, desc); {
	case err == nil, errors.Is(err, registry.ErrUnread): // see warnOfUnread
		return contentIntact, nil
	case errors.Is(err, registry.ErrDamaged), errors.Is(err, errdef.ErrNotFound):
		return contentDamaged, nil
	default:
		return contentAbsent, err
	}
}

// Exists replaces the registry's method. It reports whether a blob or a manifest need not be sent.
func (d *destination) Exists(ctx context.Context, desc ocispec.Descriptor) (bool, error) {
	state, err := findContent(ctx, d.Registry, desc)
	if state == contentDamaged {
		d.log.Info("the registry lists content that it cannot send: it is sent again", "digest", desc.Digest)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.damaged[desc.Digest] = desc
	}
	return state == contentIntact, err
}

// Push replaces the registry's method. It fails if the content was damaged, and still is.
func (d *destination) Push(ctx context.Context, desc ocispec.Descriptor, r io.Reader) error {
	err := d.Registry.Push(ctx, desc, r)
	d.mu.Lock()
	_, wasDamaged := d.damaged[desc.Digest]
	d.mu.Unlock()
	if err == nil && wasDamaged {
		err = d.checkRepair(ctx, desc)
	}
	return err
}

// warnOfUnread warns if blobs were reused although only their sizes could be checked.
func (d *destination) warnOfUnread() {
	if repo, ok := d.Registry.(*registry.Repository); ok && repo.Unread() != nil {
		d.warn(repo.Unread().Error())
	}
}

// checkRepairs checks what was damaged, and was sent again by other means than Push.
func (d *destination) checkRepairs(ctx context.Context) error {
	d.mu.Lock()
	left := maps.Clone(d.damaged)
	d.mu.Unlock()
	for _, desc := range left {
		if err := d.checkRepair(ctx, desc); err != nil {
			return err
		}
	}
	return nil
}

func (d *destination) checkRepair(ctx context.Context, desc ocispec.Descriptor) error {
	there, err := d.checkSent(ctx, desc)
	if err == nil && !there {
		return fmt.Errorf("%s has taken %s, but does not find it: look at the registry's log", d.Name(), desc.Digest)
	}
	return err
}

// checkSent reports whether the registry still has a blob or a manifest that was sent or reused. If that is damaged,
// the error says how to repair it.
func (d *destination) checkSent(ctx context.Context, desc ocispec.Descriptor) (bool, error) {
	repo, ok := d.Registry.(*registry.Repository)
	if !ok {
		return d.Registry.Exists(ctx, desc)
	}
	switch err := repo.Check(ctx, desc); {
	case errors.Is(err, registry.ErrDamaged):
		return false, fmt.Errorf("%s, %s: %w; sending it again has not repaired it: %s",
			d.Name(), desc.Digest, err, repo.RepairAdvice(desc.Digest))
	case errors.Is(err, errdef.ErrNotFound):
		return false, nil
	case err != nil && !errors.Is(err, registry.ErrUnread):
		return false, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.damaged, desc.Digest)
	return true, nil
}

package packing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source"
)

// This file asks a source which revisions it has.

// maxProbes is how many of the largest files CheckRevision opens.
const maxProbes = 256

var errNoCommit = errors.New("the source has not told its commit")

// listing is an open source. That of an image has only a revision.
type listing struct {
	revision string
	source   publish.Source
	files    []model.File
}

func (l listing) close() {
	if closer, ok := l.source.(interface{ Close() }); ok {
		closer.Close()
	}
}

// list lists the source of t. The caller closes the result.
func (p *Packer) list(ctx context.Context, t Task) (l listing, err error) {
	if t.Source.Image != nil {
		return p.resolveSource(ctx, t)
	}
	if l.source, err = p.openSource(ctx, t); err != nil {
		return listing{}, err
	}
	if l.files, err = publish.ListFor(ctx, l.source, t.Expect); err != nil {
		l.close()
		return listing{}, p.noteDenied(ctx, t, err)
	}
	l.revision = sources.Revision(l.source, l.files)
	return l, nil
}

func (p *Packer) openSource(ctx context.Context, t Task) (publish.Source, error) {
	return p.OpenSource(ctx, t.Source, sources.Scope{
		Namespace: t.Namespace, Roles: p.Registries.Roles, Rules: t.Rules,
		Secret:    p.Registries.RefreshingSecret(t.Namespace, sources.SecretName(t.Source)),
		CountRead: p.CountRead, Paused: t.Paused,
	})
}

func (p *Packer) resolveSource(ctx context.Context, t Task) (listing, error) {
	from, tagOrDigest, err := registries.ImageLocation(t.Source.Image)
	if err != nil {
		return listing{}, err
	}
	repo, err := p.Registries.Open(ctx, t.Namespace, from)
	if err != nil {
		return listing{}, err
	}
	defer repo.Close()
	desc, err := repo.Resolve(ctx, tagOrDigest)
	return listing{revision: desc.Digest.String()}, err
}

// pinnedTo returns the task of making an image again.
func (t Task) pinnedTo(image v1alpha1.PackedImage) Task {
	t.Source, t.Expect, t.Rules = t.Source.DeepCopy(), digest.Digest(image.Digest), rulesOf(image)
	record.Pin(t.Source, image.Revision)
	return t
}

// isBranch reports whether a revision only repeats the branch of t, as that of ModelScope can.
func (t Task) isBranch(revision string) bool {
	hub := onModelHub(t.Source)
	return hub != nil && string(hub.Revision) == revision && !record.IsCommit(revision)
}

// Revision returns the revision that packing t would give now.
func (p *Packer) Revision(ctx context.Context, t Task) (string, error) {
	next, err := p.NextImage(ctx, t)
	return next.Revision, err
}

// NextImage returns the revision and the rules that packing t would give now.
func (p *Packer) NextImage(ctx context.Context, t Task) (v1alpha1.PackedImage, error) {
	l, err := p.list(ctx, t)
	l.close()
	return v1alpha1.PackedImage{Revision: l.revision, PackingRules: int32(publish.RulesToRecord(l.source, t.Rules))}, err
}

// IsSameChoice reports whether next, a result of NextImage, has the revision of an image, and no
// newer rules that choose other files.
func IsSameChoice(next, image v1alpha1.PackedImage) bool {
	return next.Revision == image.Revision && rulesOf(next) <= max(rulesOf(image), model.Rules2)
}

// CheckRevision returns nil if the source of t has the revision of an image. The error wraps
// ErrSourceDiffers if the source says that it has not, and is a *SizeError if t has no room for it.
// That is enough to try a packing, but not to free the image: see CheckRepackable.
func (p *Packer) CheckRevision(ctx context.Context, t Task, image v1alpha1.PackedImage) error {
	if err := p.probeRevision(ctx, t, image); !errors.Is(err, ErrSourceDiffers) {
		return err
	}
	// Sources also answer "not found" to a login that may not read a model. So that answer counts only
	// if it comes again after the present files were listed.
	if _, err := p.Revision(ctx, t); err != nil {
		return err
	}
	return p.probeRevision(ctx, t, image)
}

// probeRevision asks once. A model hub also lists files that were deleted or have become gated, so
// it has to send their first bytes.
func (p *Packer) probeRevision(ctx context.Context, t Task, image v1alpha1.PackedImage) error {
	if t.isBranch(image.Revision) {
		return errNoCommit
	}
	l, err := p.list(ctx, t.pinnedTo(image))
	if err != nil {
		return markGone(err)
	}
	defer l.close()
	if err := (sourceCheck{revision: image.Revision}).checkRevision(l.revision); err != nil {
		return err
	}
	if err := t.checkSize(sizeOf(l.files)); err != nil || onModelHub(t.Source) == nil {
		return err
	}
	return markGone(p.noteDenied(ctx, t, l.probe(ctx, maxProbes)))
}

// probe reads the first byte of the n largest files.
func (l listing) probe(ctx context.Context, n int) error {
	largest := slices.SortedFunc(slices.Values(l.files), func(a, b model.File) int { return cmp.Compare(b.Size, a.Size) })
	read := func(ctx context.Context, f model.File) error { return readFirstByte(ctx, l.source, f) }
	return concurrent.Each(ctx, largest[:min(len(largest), n)], parallelProbes, read)
}

func readFirstByte(ctx context.Context, source publish.Source, f model.File) error {
	hub, ok := source.(interface {
		OpenHead(ctx context.Context, path string) (io.ReadCloser, error)
	})
	if !ok {
		return errors.New("the source cannot send the beginning of a file")
	}
	content, err := hub.OpenHead(ctx, f.Path)
	if err != nil {
		return err
	}
	defer content.Close()
	_, err = io.CopyN(io.Discard, content, min(f.Size, 1))
	return err
}

// markGone adds ErrSourceDiffers to the answer that something does not exist. An outage or a
// refused login proves nothing.
func markGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errdef.ErrNotFound) || errors.Is(err, source.ErrChanged) {
		return fmt.Errorf("%w: %w", ErrSourceDiffers, err)
	}
	return err
}

func sizeOf(files []model.File) (size int64) {
	for _, f := range files {
		size += min(f.Size, math.MaxInt64-size)
	}
	return size
}

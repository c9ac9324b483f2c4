package packing

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/recent"
)

// This file finds the files of an image in a source that has another revision now.

// maxComparisons limits comparisons.
const maxComparisons = 4096

// comparisons remembers the results of record.Content.Compare. A refused packing is repeated every
// minute, and must not read the model each time. The zero value is empty.
type comparisons struct {
	once    sync.Once
	results *recent.Map[comparison, error]
}

type comparison struct{ namespace, target, image, revision string }

func (c *comparisons) do(key comparison, compare func() error) error {
	c.once.Do(func() { c.results = recent.New[comparison, error](time.Hour, maxComparisons) })
	if result, known, _ := c.results.Get(key, time.Now()); known { // a revision does not change, so none gets stale
		return result
	}
	err := compare()
	if err == nil || errors.Is(err, record.ErrOtherFiles) {
		c.results.Put(key, err, time.Now())
	}
	return err
}

// contents returns what the annotation and the record in t.To know about the files of earlier images.
func (t Task) contents(ctx context.Context, target *registry.Repository) (record.Contents, error) {
	stored, err := record.Store{Repo: target, Namespace: t.Namespace, Version: t.To.Tag}.Read(ctx)
	if registry.Unavailable(err) {
		return nil, err
	}
	all := record.Contents{}
	maps.Copy(all, record.ContentsOf(t.annotated))
	maps.Copy(all, record.ContentsOf(stored))
	return all, nil
}

func (p *Packer) readContents(ctx context.Context, t Task) (record.Contents, error) {
	target, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return nil, err
	}
	defer target.Close()
	return t.contents(ctx, target)
}

// FindRevision is CheckRevision, but also succeeds if the present revision of t's source has the files of
// the image. It returns the image with the revision that gives it. It may read all files, and writes nothing:
// a version that will be refused must not take room in a registry.
func (p *Packer) FindRevision(
	ctx context.Context, t Task, image v1alpha1.PackedImage, report func(Progress),
) (v1alpha1.PackedImage, error) {
	gone := p.CheckRevision(ctx, t, image)
	if !errors.Is(gone, ErrSourceDiffers) || t.Source.Image != nil {
		return image, gone
	}
	t.Expect, t.Rules = digest.Digest(image.Digest), rulesOf(image)
	l, err := p.list(ctx, t)
	if err != nil {
		return image, fmt.Errorf("%w, and its files cannot be listed: %w", gone, err)
	}
	defer l.close()
	if hasLostFiles := l.revision == image.Revision; hasLostFiles {
		return image, gone
	}
	report(Progress{WaitsFor: "the source has another revision now, so its files are being compared with those of the version"})
	defer report(Progress{})
	if err := p.compareFiles(ctx, t, l, image); err != nil {
		return image, fmt.Errorf("%w; %w", gone, err)
	}
	image.Revision = l.revision
	return image, nil
}

var errNoContent = errors.New("no record describes the files, so they cannot be compared")

// compareFiles returns nil if a listing has the files of an image.
func (p *Packer) compareFiles(ctx context.Context, t Task, l listing, image v1alpha1.PackedImage) error {
	return p.comparisons.do(comparison{t.Namespace, t.To.Reference(), image.Digest, l.revision}, func() error {
		contents, err := p.readContents(ctx, t)
		if err != nil {
			return err
		}
		content, isRecorded := contents[digest.Digest(image.Digest)]
		if !isRecorded {
			return errNoContent
		}
		return content.Compare(ctx, l.source, l.files)
	})
}

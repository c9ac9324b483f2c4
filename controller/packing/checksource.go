package packing

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// ErrSourceDiffers means that a source does not give the image in the status.
var ErrSourceDiffers = errors.New("the source has changed")

// CheckSource returns an error unless the source of a packed model still has the revision from which it was packed. It
// lists the files, and reads no weights.
func (p *Packer) CheckSource(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	return p.check(ctx, sourceCheck{Task: NewTask(md, registries.Location{}), revision: md.Status.Revision})
}

// CheckContent returns nil only if the source that md's spec names gives the image status.digest. It computes the digest
// from all files, so it believes neither the status, nor a Job, nor the model's registries.
func (p *Packer) CheckContent(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	c := sourceCheck{Task: NewTask(md, registries.Location{}), revision: md.Status.Revision, content: true}
	c.Source = &md.Spec.ModelSource // not pinned: a Job may have reported the commit of a pull request
	if err := c.Rules.Check(); err != nil {
		return err
	}
	c.known = record.ContentsOf(c.annotated)
	for _, c.To = range registries.Locations(&md.Spec) {
		if _, has := c.known[c.Expect]; has || c.Source.Image != nil {
			break
		}
		c.known, _ = p.readContents(ctx, c.Task) // they are only hints, and the next registry may have them
	}
	return p.check(ctx, c)
}

// sourceCheck compares a source with a revision, and with content also with the image Task.Expect.
type sourceCheck struct {
	Task
	revision string
	content  bool
	// known lets a source with another revision pass the check of the content.
	known record.Contents
}

func (p *Packer) check(ctx context.Context, c sourceCheck) error {
	if c.Source.Image != nil {
		from, tagOrDigest, err := registries.ImageLocation(c.Source.Image)
		if err != nil {
			return err
		}
		repo, err := p.Registries.Open(ctx, c.Namespace, from)
		if err != nil {
			return err
		}
		defer repo.Close()
		return c.checkImage(ctx, repo, tagOrDigest)
	}
	source, err := p.openSource(ctx, c.Task)
	if err != nil {
		return err
	}
	return c.checkFiles(ctx, source)
}

func (c sourceCheck) checkImage(ctx context.Context, repo *registry.Repository, tagOrDigest string) error {
	desc, err := repo.Resolve(ctx, tagOrDigest)
	if err != nil {
		return err
	}
	if err := c.checkRevision(desc.Digest.String()); err != nil || !c.content || desc.Digest == c.Expect {
		return err
	}
	files, err := publish.OpenImageSourceByRules(ctx, repo, desc.Digest.String(), c.Rules)
	if err != nil {
		return err
	}
	if files == nil {
		return fmt.Errorf("%w, or the copy differs from it: its digest is %s", ErrSourceDiffers, desc.Digest)
	}
	return c.checkFiles(ctx, files)
}

// checkFiles also closes the source.
func (c sourceCheck) checkFiles(ctx context.Context, source publish.Source) error {
	if closer, ok := source.(interface{ Close() }); ok {
		defer closer.Close()
	}
	files, err := publish.ListFor(ctx, source, c.Expect)
	if err != nil {
		return err
	}
	moved := c.checkRevision(sources.Revision(source, files))
	recorded, isRecorded := c.known[c.Expect]
	mayHaveFiles := moved == nil || (isRecorded && recorded.CompareListing(files) == nil)
	if !mayHaveFiles || !c.content {
		return moved
	}
	err = publish.CheckDigest(ctx, publish.PackConfig{
		Source: source, Files: files, Rules: c.Rules, Expect: c.Expect, EarlierChecksums: c.known.Checksums(),
	})
	if _, differs := errors.AsType[*publish.DigestError](err); differs {
		return cmp.Or(moved, fmt.Errorf("%w, or the image has parts from elsewhere: its files give another digest", ErrSourceDiffers))
	}
	return err
}

func (c sourceCheck) checkRevision(now string) error {
	if now != c.revision {
		return fmt.Errorf("%w: its revision is %s, and was %s", ErrSourceDiffers, now, c.revision)
	}
	return nil
}

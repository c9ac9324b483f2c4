package packing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/internal/lending"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// This file gives a namespace a public model that the cluster has, while the source is down (ADR 55).

// probeTime is how long a source may take for one byte before it counts as down.
const probeTime = 10 * time.Second

// outage is the error of a source that is down, while the cluster has the image that it would give.
type outage struct {
	cause error
	image lending.Image
}

// Error implements error.
func (o *outage) Error() string { return o.cause.Error() }

// choiceOf returns lending.Public.Choice.
func choiceOf(t Task) digest.Digest {
	s := t.Source.DeepCopy()
	onModelHub(s).Revision = ""
	return digest.FromString(fmt.Sprint(sources.Identity(s), s.AllowIncomplete))
}

// describePublic returns nil unless a packed commit can be read without a login.
func describePublic(ctx context.Context, t Task, cfg publish.PackConfig, commit string, rules model.Rules) *lending.Public {
	largest := largestOf(cfg.Files)
	if sources.SecretName(t.Source) != "" || largest.Size == 0 || probeBriefly(ctx, cfg.Source, commit, largest.Path) != nil {
		return nil
	}
	return &lending.Public{
		Revision: t.NamedRevision, Seen: time.Now().UTC(), Choice: choiceOf(t), Probe: largest.Path, Rules: rules,
		LeftOut: describeLeftOut(cfg.Source), Verified: publish.DescribeVerification(cfg.Source, cfg.Files),
	}
}

// sourceDown is why untilOutage has ended a request.
type sourceDown struct{ error }

// MayPass implements passing.
func (sourceDown) MayPass() bool { return true }

// untilOutage calls ask, but returns a sourceDown instead of waiting for a source that fails or limits its rate.
// ask gives paused to its source.
func untilOutage(ctx context.Context, ask func(ctx context.Context, paused remote.PauseFunc) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	err := ask(ctx, func(p remote.Pause) {
		if p.IsLasting() {
			stop(sourceDown{p.Err})
		}
	})
	if down, ok := errors.AsType[sourceDown](context.Cause(ctx)); ok && err != nil {
		return down
	}
	return err
}

func probeBriefly(ctx context.Context, source publish.Source, commit, path string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTime, sourceDown{errors.New("the source does not answer")})
	defer cancel()
	return untilOutage(ctx, func(ctx context.Context, paused remote.PauseFunc) error {
		return probeAll(ctx, source, commit, []model.File{{Path: path, Size: 1}}, paused)
	})
}

// publicImages returns those that the task's repository has given without a login, the newest first.
func (p *Packer) publicImages(ctx context.Context, t Task) ([]lending.Image, error) {
	of := p.sharedAs(t)
	if of == "" {
		return nil, nil
	}
	images, err := p.Catalog.Images(ctx, of)
	images = slices.DeleteFunc(images, func(image lending.Image) bool { return image.Public == nil })
	slices.SortStableFunc(images, func(a, b lending.Image) int { return b.Public.Seen.Compare(a.Public.Seen) })
	return images, err
}

// listOrBorrow is list. If the source is down, and the task may borrow an image, the error is an *outage.
func (p *Packer) listOrBorrow(ctx context.Context, t Task) (l listing, err error) {
	public, err := p.publicImages(ctx, t)
	if err != nil {
		return listing{}, err
	}
	if len(public) == 0 {
		return p.list(ctx, t)
	}
	found := slices.IndexFunc(public, func(image lending.Image) bool { return p.canStandIn(ctx, t, image) })
	switch err = p.recheckPublic(ctx, t, public[max(found, 0)]); {
	case found < 0 || err != nil && !MayPass(err):
		return p.list(ctx, t)
	case err == nil: // the lists of a hub have their own servers and limits
		err = untilOutage(ctx, func(ctx context.Context, paused remote.PauseFunc) (err error) {
			brief := t
			brief.Paused = paused.And(t.Paused)
			l, err = p.list(ctx, brief)
			return err
		})
	}
	if MayPass(err) && ctx.Err() == nil {
		return listing{}, &outage{err, public[found]}
	}
	return l, err
}

// canStandIn reports whether a public image exists, and has what a task asks for.
func (p *Packer) canStandIn(ctx context.Context, t Task, image lending.Image) bool {
	isWanted := image.Public.Revision == t.NamedRevision
	if pinned := record.PinOf(t.Source); pinned != "" {
		isWanted = image.Commit == pinned
	}
	if !t.IsFirstImage || !isWanted || image.Public.Choice != choiceOf(t) {
		return false
	}
	lender, ok := p.openImage(ctx, t, image)
	if ok {
		lender.Repository.Close()
	}
	return ok
}

// noteDenied returns the error of a source. If that is a refusal, it checks whether the model is still public.
func (p *Packer) noteDenied(ctx context.Context, t Task, err error) error {
	if !modelhub.IsDenied(err) {
		return err
	}
	if public, _ := p.publicImages(ctx, t); len(public) > 0 {
		_ = p.recheckPublic(ctx, t, public[0]) // the caller tries again, and so does this
	}
	return err
}

// recheckPublic asks for a byte of a public image's file. A refusal ends the lending of all commits. It does not use
// the task's login or revision: one namespace's mistake must not end it, and its token must not keep it going.
func (p *Packer) recheckPublic(ctx context.Context, t Task, image lending.Image) error {
	t.Source = t.Source.DeepCopy()
	sources.SetSecretName(t.Source, "")
	source, err := p.openSource(ctx, t)
	if err != nil {
		return err
	}
	defer listing{source: source}.close()
	err = probeBriefly(ctx, source, image.Commit, image.Public.Probe)
	if modelhub.IsDenied(err) {
		return errors.Join(err, p.Catalog.EndPublic(ctx, p.sharedAs(t)))
	}
	return err
}

// packDuringOutage makes the task's image of the layers of a public one. Signatures stay with their namespace.
func (p *Packer) packDuringOutage(ctx context.Context, t Task, down *outage, target *registry.Repository, report func(Progress)) (Result, error) {
	image := down.image
	lender, ok := p.openImage(ctx, t, image)
	if !ok {
		return Result{}, &sources.Error{Err: down.cause}
	}
	defer lender.Repository.Close()
	files, _ := lender.List(ctx) // it reads nothing
	progress := newLayerProgress(report, p.Log)
	if err := t.checkSize(sizeOf(files)); err != nil {
		return Result{}, err
	}
	progress.sum.Revision, progress.sum.Total = image.Commit, sizeOf(files)
	progress.warn(fmt.Sprintf("the source is down, so the model has the commit %s, which this cluster saw last: %s",
		image.Commit, conditions.OneLine(down.cause)))
	packed, err := publish.Pack(ctx, publish.PackConfig{
		Source: lender, Files: files, Lenders: publish.Lenders{lender}, Target: target, Tag: t.To.Tag, KeepTag: t.KeepTag,
		Rules: image.Public.Rules, Expect: image.Digest, Uploads: p.Uploads, Progress: progress.update, Log: p.Log,
		Meter: t.Meter,
	})
	if err != nil {
		return Result{}, err
	}
	result, err := p.describeResult(ctx, t, target, packed)
	result.Revision, result.LeftOut, result.Verified = image.Commit, image.Public.LeftOut, image.Public.Verified
	image.Place = t.place()
	return result, cmp.Or(err, p.Catalog.Add(ctx, p.sharedAs(t), image))
}

package packing

import (
	"context"
	"errors"
	"log/slog"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/lending"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// Packer packs models and copies images. It is the same in the hub and in a Job.
type Packer struct {
	Registries *registries.Client
	OpenSource sources.OpenFunc
	Log        *slog.Logger
	// Uploads is shared by all packings and copies. With nil, each has the defaults for itself.
	Uploads *publish.Uploads
	// Catalog lets namespaces share models. It may be nil.
	Catalog *lending.Catalog
	// CountRead is told of the bytes that model hubs, buckets and source images send. It may be nil.
	CountRead func(n int)

	comparisons comparisons
}

// UploadConfig says how much of the network uploads may take.
type UploadConfig = publish.UploadConfig

// LimitUploads gives all later packings and copies one budget.
func (p *Packer) LimitUploads(cfg UploadConfig) { p.Uploads = publish.NewUploads(cfg) }

// Task is a model to pack.
type Task struct {
	// Namespace has the Secrets of the source and the registry.
	Namespace string
	Source    *v1alpha1.ModelSource
	To        registries.Location
	// StateDir is the folder from which the packing continues if it was interrupted.
	StateDir string
	// Rules, Expect and KeepTag are those of publish.PackConfig.
	Rules   model.Rules
	Expect  digest.Digest
	KeepTag bool
	// MaxBytes limits the size of the source. nil means no limit.
	MaxBytes *int64

	// Nearby is that of publish.PackConfig.
	Nearby publish.OpenFunc
	// ReadableCommit is a commit of which the source's login has just read a byte of each file, or "".
	ReadableCommit string
	// NamedRevision is the revision that the user has named, even if Source is pinned to a commit.
	NamedRevision string
	// IsFirstImage means that the model has no files yet. While its source is down, it may get those of another namespace.
	IsFirstImage bool
	// HashAll asks for a result that is HashedAll, if that does not cost a read of the source.
	HashAll bool
	// Meter is that of publish.PackConfig, and Paused that of sources.Scope.
	Meter  *flowmeter.Meter
	Paused remote.PauseFunc

	// annotated is the record in the object's annotation, or nil. Only its contents count.
	annotated *record.Record
}

// checkSize returns a *SizeError if a source is too large. An image that was packed before may always be restored.
func (t Task) checkSize(bytes int64) error {
	if t.MaxBytes != nil && bytes > *t.MaxBytes && t.Expect == "" {
		return &SizeError{Bytes: bytes, Limit: *t.MaxBytes}
	}
	return nil
}

// Result is a packed model.
type Result struct {
	Digest   digest.Digest // of the image
	Revision string        // of the source
	Bytes    int64         // size of the image: all blobs that a registry stores for it
	Rules    model.Rules   // 0 from a Job that does not know them
	LeftOut  string        // as in the status
	Verified string        // the same
	// HashedAll means that this process has computed Digest from the source alone, as CheckContent does.
	HashedAll bool
}

// Pack packs a model into a registry. If the source is an image that Pods can mount, it is copied instead.
//
// The error wraps a *sources.Error if the source is the cause, and a *registry.Error or *registries.SecretError if the
// registry is (RegistryAtFault).
func (p *Packer) Pack(ctx context.Context, t Task, report func(Progress)) (Result, error) {
	if err := t.Rules.Check(); err != nil {
		return Result{}, err
	}
	target, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return Result{}, err
	}
	defer target.Close()
	if t.To.InFleetRegistry() && p.boardOf(t) == "" { // packOnce checks the others
		if err := p.checkPrivate(ctx, t); err != nil {
			return Result{}, err
		}
	}
	if t.Source.Image != nil {
		return p.packImage(ctx, t, target, report)
	}
	l, err := p.listOrBorrow(ctx, t)
	if down, ok := errors.AsType[*outage](err); ok {
		return p.packDuringOutage(ctx, t, down, target, report)
	}
	if err != nil {
		return Result{}, &sources.Error{Err: err}
	}
	defer l.close()
	result, err := p.packFiles(ctx, t, l.source, l.files, target, report)
	_, tagTaken := errors.AsType[*publish.TagError](err)
	if tagTaken && t.Expect == "" && publish.ChangedByRules(l.source) != "" {
		return p.keepEarlierFiles(ctx, t, err, report)
	}
	return result, err
}

// keepEarlierFiles packs a version without a record whose tag may have the files of model.Rules2.
// Otherwise it returns taken, the error of the first attempt.
func (p *Packer) keepEarlierFiles(ctx context.Context, t Task, taken error, report func(Progress)) (Result, error) {
	t.Rules = model.Rules2
	result, err := p.Pack(ctx, t, report)
	if err != nil && !registry.Unavailable(err) && ctx.Err() == nil {
		err = taken
	}
	return result, err
}

// packFiles packs the listed files of a source.
func (p *Packer) packFiles(
	ctx context.Context, t Task, source publish.Source, files []model.File, target *registry.Repository, report func(Progress),
) (Result, error) {
	progress := newLayerProgress(report, p.Log)
	size := sizeOf(files)
	progress.sum.Revision = sources.Revision(source, files)
	if err := t.checkSize(size); err != nil {
		report(progress.sum)
		for _, text := range publish.ListingWarnings(ctx, source) { // they may say how the model fits
			progress.warn(text)
		}
		return Result{}, err
	}
	progress.sum.Total = size
	report(progress.sum)
	contents, err := t.contents(ctx, target)
	if err != nil {
		return Result{}, registries.WithAdvice(err)
	}
	var layers packedLayers
	tables := tableWriter{to: target, describe: layers.describe, progress: progress}
	defer tables.start(ctx)()
	packed, err := p.packShared(ctx, t, publish.PackConfig{
		Source: source, Files: files, Target: target, Tag: t.To.Tag, Uploads: p.Uploads, InTurns: t.Nearby == nil, Described: layers.add,
		StateDir: t.StateDir, Progress: progress.update, Finished: progress.finish, Warn: progress.warn, Log: p.Log,
		Rules: t.Rules, Repeatable: t.Rules != model.Rules1, Expect: t.Expect, KeepTag: t.KeepTag, EarlierChecksums: contents.Checksums(),
		AllowIncomplete: t.Source.AllowIncomplete, Nearby: t.Nearby, Meter: t.Meter,
	}, progress)
	if err = registries.WithAdvice(err); err != nil {
		_, tagTaken := errors.AsType[*publish.TagError](err)
		registryErr, ok := errors.AsType[*registry.Error](err)
		ofTarget := ok && (registryErr.IsOf(target) || fleetregistry.IsReserved(registryErr.Repository))
		if !ofTarget && !tagTaken && ctx.Err() == nil {
			err = &sources.Error{Err: err}
		}
		return Result{}, err
	}
	result, err := p.describeResult(ctx, t, target, packed)
	result.Revision, result.LeftOut = progress.sum.Revision, describeLeftOut(source)
	result.Verified = publish.DescribeVerification(source, files)
	return result, err
}

// describeResult leaves Revision, LeftOut and Verified to the caller.
func (p *Packer) describeResult(ctx context.Context, t Task, target *registry.Repository, packed *publish.PackResult) (Result, error) {
	// Copying the image onto itself sends nothing. It returns the size of the whole image.
	image := packed.Image.Index.Digest
	copied, err := p.copyImage(ctx, publish.CopyConfig{
		From: target, To: target, Tag: image.String(), ToTag: t.To.Tag, StateDir: t.StateDir, Verbatim: true,
		Meter: t.Meter,
	}, func(Progress) {})
	if err != nil {
		return Result{}, err
	}
	return Result{Digest: image, Bytes: copied.Bytes, Rules: packed.Rules, HashedAll: packed.HashedAll}, nil
}

// packImage copies an image from another registry. If Pods cannot mount the image, as with the artifacts of some tools,
// packImage packs its files instead.
func (p *Packer) packImage(ctx context.Context, t Task, target *registry.Repository, report func(Progress)) (Result, error) {
	from, tagOrDigest, err := registries.ImageLocation(t.Source.Image)
	if err != nil {
		return Result{}, &sources.Error{Err: err}
	}
	repo, err := p.Registries.Open(ctx, t.Namespace, from)
	if err != nil {
		return Result{}, &sources.Error{Err: err}
	}
	defer repo.Close()
	repo.CountRead = p.CountRead
	desc, err := repo.Resolve(ctx, tagOrDigest)
	if err != nil {
		return Result{}, &sources.Error{Err: err}
	}
	report(Progress{Revision: desc.Digest.String()})
	files, err := publish.OpenImageSourceByRules(ctx, repo, desc.Digest.String(), t.Rules)
	if err != nil {
		return Result{}, &sources.Error{Err: err}
	}
	if files != nil {
		if err := t.checkSize(files.LayerBytes()); err != nil {
			return Result{}, err
		}
		if t.Expect != "" {
			files.AllowAnyGrowth()
		}
		defer listing{source: files}.close()
		listed, err := publish.ListFor(ctx, files, t.Expect)
		if err != nil {
			return Result{}, &sources.Error{Err: err}
		}
		return p.packFiles(ctx, t, files, listed, target, report)
	}
	copied, err := p.copyImage(ctx, publish.CopyConfig{
		From: repo, To: target, Tag: desc.Digest.String(), ToTag: t.To.Tag, StateDir: t.StateDir,
		Expect: t.Expect, KeepTag: t.KeepTag, CheckSize: t.checkSize, Meter: t.Meter,
	}, report)
	if err != nil {
		return Result{}, err
	}
	return Result{Digest: copied.Digest, Revision: desc.Digest.String(), Bytes: copied.Bytes, Rules: publish.RulesToRecord(nil, t.Rules)}, nil
}

func describeLeftOut(source publish.Source) string {
	const maxNames = 400 // an Event has 1024 bytes, and begins with the model's address
	return publish.DescribeLeftOut(source, maxNames)
}

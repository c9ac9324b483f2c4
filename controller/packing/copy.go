package packing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// ErrImageLost means that a registry lacks the image or a part of it, and that no other registry has
// supplied it.
var ErrImageLost = errors.New("the registry lacks the image, and no other registry of this object has it")

// CopyTask is an image that a registry should have.
type CopyTask struct {
	// Namespace has the Secrets of the registries.
	Namespace string
	Digest    digest.Digest
	To        registries.Location
	// From are the registries that have the image, in the order in which they are tried.
	From []registries.Location
	// Others may have the image, or some of it. They are tried after From if To has lost a part.
	Others []registries.Location
	// Parts makes EnsureImage check each manifest and blob. If it is nil, the right tag is enough.
	Parts *Parts
	// StateDir is the folder from which the copy continues if it was interrupted.
	StateDir string
	// KeepTag, Wait and Meter are those of publish.CopyConfig.
	KeepTag bool
	Wait    func(ctx context.Context) error
	Meter   *flowmeter.Meter
}

// CopyResult is a copied image.
type CopyResult struct {
	// Bytes is the size of the whole image. It is 0 if the registry had the image already.
	Bytes int64
	// Digest is the digest of the copy. It differs from the original if another tool had removed the model's metadata
	// and the copy restored it.
	Digest digest.Digest
}

// EnsureImage makes sure that a registry has an image under its tag. It copies what is missing
// from the first registry that works. Signatures that are made later need CopySignatures.
func (p *Packer) EnsureImage(ctx context.Context, t CopyTask, report func(Progress)) (CopyResult, error) {
	target, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return CopyResult{}, err
	}
	defer target.Close()
	named, err := target.CurrentDigest(ctx, t.To.Tag, t.Digest)
	if err != nil && !errors.Is(err, errdef.ErrNotFound) {
		return CopyResult{}, err
	}
	cfg := publish.CopyConfig{
		From: target, To: target, Tag: t.Digest.String(), ToTag: t.To.Tag,
		StateDir: t.StateDir, Verbatim: true, KeepTag: t.KeepTag, Wait: t.Wait, Meter: t.Meter,
	}
	if named != t.Digest {
		return p.restoreTag(ctx, t, cfg, report)
	}
	if t.Parts == nil {
		return CopyResult{}, nil
	}
	err = t.Parts.check(ctx, target, t.Digest.String())
	if damage, ok := errors.AsType[*DamageError](err); ok {
		return p.restoreParts(ctx, t, cfg, damage, report)
	}
	return CopyResult{}, err
}

// restoreTag is EnsureImage for a tag that is missing, or names another image. Other registries come
// first even if the target has the image: after an interrupted copy, it lacks the tags that lead to
// the ModelPack manifest and to signatures.
func (p *Packer) restoreTag(
	ctx context.Context, t CopyTask, cfg publish.CopyConfig, report func(Progress),
) (CopyResult, error) {
	result, copyErr := p.copyFromFirst(ctx, t, cfg, report)
	_, tagTaken := errors.AsType[*publish.TagError](copyErr)
	if copyErr == nil || tagTaken || isFailureOf(cfg.To, copyErr) {
		return result, copyErr
	}
	if _, err := cfg.To.Resolve(ctx, t.Digest.String()); err == nil {
		result, err := p.copyImage(ctx, cfg, report)
		if lacksPart := errors.Is(err, errdef.ErrNotFound) || isBrokenOff(err); !lacksPart {
			return result, err
		}
	}
	return CopyResult{}, copyErr
}

// restoreParts is EnsureImage for a damaged image. Each failure returns damage, so that the registry
// does not count as one that has the image.
func (p *Packer) restoreParts(
	ctx context.Context, t CopyTask, cfg publish.CopyConfig, damage *DamageError, report func(Progress),
) (CopyResult, error) {
	t.From = slices.Concat(t.From, t.Others) // a copy reads only the blobs that the target lacks
	result, err := p.copyFromFirst(ctx, t, cfg, warnOfLoss(t.To.Reference(), report))
	if err == nil {
		return result, nil
	}
	if !errors.Is(err, ErrImageLost) {
		damage.copyErr = err
	}
	return CopyResult{}, damage
}

// copyFromFirst copies the image from the first registry of t.From that works.
func (p *Packer) copyFromFirst(
	ctx context.Context, t CopyTask, cfg publish.CopyConfig, report func(Progress),
) (CopyResult, error) {
	var failed []error
	for _, from := range sameRegistryFirst(t.From, t.To) {
		source, err := p.Registries.Open(ctx, t.Namespace, from)
		var result CopyResult
		if err == nil {
			cfg.From = source
			result, err = p.copyFromRegistry(ctx, cfg, report)
			source.Close()
		}
		if errors.Is(err, ErrImageLost) {
			continue
		}
		if _, tagTaken := errors.AsType[*publish.TagError](err); err == nil || tagTaken || ctx.Err() != nil {
			return result, err
		}
		failed = append(failed, err)
		if from.Host != t.To.Host && isFailureOf(cfg.To, err) {
			break // a farther source would only cost more
		}
	}
	if len(failed) > 0 {
		return CopyResult{}, errors.Join(failed...)
	}
	return CopyResult{}, fmt.Errorf("%s: %w", t.To.Reference(), ErrImageLost)
}

func isFailureOf(repo *registry.Repository, err error) bool {
	failed, ok := errors.AsType[*registry.Error](err)
	return ok && failed.IsOf(repo)
}

// isBrokenOff reports whether err may mean that a registry lists a blob whose bytes are gone.
func isBrokenOff(err error) bool {
	failed, ok := errors.AsType[*registry.Error](err)
	return ok && failed.BrokeOff()
}

// aheadInterval is how often CopyAhead looks for finished layers.
const aheadInterval = 100 * time.Millisecond

// CopyAhead copies the finished layers of a packing from t.From[0] to t.To. packing returns its progress, and whether it
// still runs. When the packing has ended, CopyAhead finishes the layers that it has begun, and leaves the rest to
// EnsureImage. It reports only Progress.Layers and Progress.Table.
func (p *Packer) CopyAhead(ctx context.Context, t CopyTask, packing func() (Progress, bool), report func(Progress)) error {
	target, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return err
	}
	defer target.Close()
	source, err := p.Registries.Open(ctx, t.Namespace, t.From[0])
	if err != nil {
		return err
	}
	defer source.Close()
	finished := func(yield func(ocispec.Descriptor) bool) {
		for seen := map[digest.Digest]bool{}; ; {
			progress, running := packing()
			if !running {
				return
			}
			layers := progress.FinishedLayers()
			if i := slices.IndexFunc(layers, func(l ocispec.Descriptor) bool { return !seen[l.Digest] }); i >= 0 {
				if seen[layers[i].Digest] = true; !yield(layers[i]) {
					return
				}
			} else if retry.Sleep(ctx, aheadInterval) != nil {
				return
			}
		}
	}
	cfg := publish.CopyConfig{From: source, To: target, ToTag: t.To.Tag, StateDir: t.StateDir, Wait: t.Wait, Log: p.Log}
	progress := newLayerProgress(report, p.Log)
	cfg.Finished, cfg.Uploads, cfg.InTurns, cfg.Meter = progress.finish, p.Uploads, true, t.Meter
	tables := tableWriter{to: target, from: source, progress: progress}
	tables.describe = func(ctx context.Context) ([]model.Layer, error) {
		switch packed, running := packing(); {
		case !running: // the copy is behind, and the image describes all layers
			return layersOf(ctx, source, t.From[0].Tag)
		case packed.Table != "":
			return model.FetchUnfinishedTable(ctx, source, packed.Table)
		}
		return nil, nil
	}
	defer tables.start(ctx)()
	return publish.CopyAhead(ctx, cfg, finished)
}

// copyFromRegistry is copyImage, but returns ErrImageLost if cfg.From lacks the image, or a
// part that the copy needs.
func (p *Packer) copyFromRegistry(ctx context.Context, cfg publish.CopyConfig, report func(Progress)) (CopyResult, error) {
	root, err := cfg.From.Resolve(ctx, cfg.Tag)
	if errors.Is(err, errdef.ErrNotFound) {
		return CopyResult{}, ErrImageLost
	} else if err != nil {
		return CopyResult{}, err
	}
	result, err := p.copyImage(ctx, cfg, report)
	_, tagTaken := errors.AsType[*publish.TagError](err)
	targetAtFault := tagTaken || errors.Is(err, registry.ErrDamaged)
	if err != nil && !targetAtFault && errors.Is(checkWhole(ctx, cfg.From, root), ErrImageLost) {
		return CopyResult{}, ErrImageLost
	}
	return result, err
}

// sameRegistryFirst sorts the locations from which an image can be copied. Those in the target's registry come first,
// because within one registry, blobs are mounted instead of uploaded.
func sameRegistryFirst(locations []registries.Location, target registries.Location) []registries.Location {
	var same, other []registries.Location
	for _, l := range locations {
		if l.Host == target.Host {
			same = append(same, l)
		} else {
			other = append(other, l)
		}
	}
	return slices.Concat(same, other)
}

// copyImage copies an image with everything that refers to it, such as signatures.
func (p *Packer) copyImage(ctx context.Context, cfg publish.CopyConfig, report func(Progress)) (CopyResult, error) {
	progress := newLayerProgress(report, p.Log)
	cfg.Progress, cfg.Finished, cfg.Warn, cfg.Log = progress.update, progress.finish, progress.warn, p.Log
	cfg.Uploads, cfg.InTurns = p.Uploads, true
	// The original stays, and CopySignatures tries again. A failure here would make the image count as lost.
	cfg.AllowLostSignatures = true
	if cfg.From != cfg.To {
		tables := tableWriter{to: cfg.To, from: cfg.From, progress: progress}
		tables.describe = func(ctx context.Context) ([]model.Layer, error) { return layersOf(ctx, cfg.From, cfg.Tag) }
		defer tables.start(ctx)()
	}
	result, err := publish.Copy(ctx, cfg)
	if err != nil {
		return CopyResult{}, registries.WithAdvice(err)
	}
	return CopyResult{Bytes: result.Bytes, Digest: result.Root.Digest}, nil
}

// DeleteTags deletes the tags of an image from registries. A tag that does not exist is not an error.
func (p *Packer) DeleteTags(ctx context.Context, namespace string, locations []registries.Location) error {
	return p.DeleteTagsOf(ctx, namespace, "", locations)
}

// DeleteTagsOf is DeleteTags, but spares tags that name another image than d, unless d is "".
func (p *Packer) DeleteTagsOf(ctx context.Context, namespace string, d digest.Digest, locations []registries.Location) error {
	var failed []error
	for _, l := range locations {
		repo, err := p.Registries.OpenForDeletion(ctx, namespace, l)
		if err == nil {
			err = untagImage(ctx, repo, l.Tag, d)
			repo.Close()
		}
		failed = append(failed, err)
	}
	return errors.Join(failed...)
}

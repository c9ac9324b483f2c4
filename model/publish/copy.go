package publish

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/model"
)

// CopyConfig says which image is copied, and where to.
type CopyConfig struct {
	From, To *registry.Repository
	// Tag is the tag or digest of the image in From. It is resolved once. If the tag is moved
	// during the copy, this has no effect.
	Tag string
	// ToTag is the tag of the copy in To. It is written last. It defaults to Tag, and is required if Tag is a digest.
	ToTag string
	// MountFrom are other repositories in the registry of To. If they have a blob, the registry
	// mounts it, and it is not sent. If From is in the same registry, it is always among them.
	MountFrom []string
	// StateDir is where the progress is saved, so that an interrupted Copy can be resumed. If it is
	// empty, nothing is saved.
	StateDir string
	// Verbatim copies the image exactly as it is. If a part of it is missing, Copy returns an error
	// instead of restoring it.
	Verbatim bool
	// Parallel is the number of blobs that are copied at once. Each one takes 16 MiB of memory. 0
	// means 4.
	Parallel int
	// Progress is called for each blob, from several goroutines, and must not block. It may be nil.
	Progress func(Progress)
	// Log may be nil.
	Log *slog.Logger
}

// CopyResult is the result of Copy. Bytes is the sum of BytesSent, BytesMounted and BytesPresent.
type CopyResult struct {
	// Root is the index or manifest that ToTag names.
	Root ocispec.Descriptor
	// ModelPack is the ModelPack manifest, whose tag is ToTag + model.ModelPackSuffix. It is empty
	// if From has none for this image.
	ModelPack ocispec.Descriptor
	// Manifests is the number of manifests and indexes, including referrers. Blobs is the number of
	// all other documents and layers.
	Manifests, Blobs int
	// Bytes is the size of all manifests and blobs.
	Bytes int64
	// BytesSent was sent from From to To. Bytes that were sent twice after a failure count once.
	BytesSent int64
	// BytesMounted was in other repositories of To's registry.
	BytesMounted int64
	// BytesPresent was in To already, or was sent before Copy was interrupted.
	BytesPresent int64
	// Restored says which metadata another tool had lost. Copy has computed it again, so Root has a different digest
	// from the image in From. It is nil if nothing was lost.
	Restored error
}

// copier is one call of Copy.
type copier struct {
	from, to   *registry.Repository
	mountFrom  []string
	log        *slog.Logger
	onProgress func(Progress)
	state      *stateFolder

	blobs                  []ocispec.Descriptor
	size                   int64 // of all blobs, in bytes
	sent, mounted, present atomic.Int64
}

// Copy copies an image to another repository: the index or manifest that Tag names, everything it
// refers to, and the manifests that refer to it, such as signatures. It works for all OCI and
// Docker (schema 2) images. With a model image, it also copies the ModelPack manifest, and restores
// metadata that another tool has lost. It sends only what To lacks.
//
// The digest of each blob is checked before the blob exists in To. If Copy is interrupted, the next
// call resumes it. The error is a *registry.Error, which names the registry that failed, or says
// what is wrong with the image. registry.Unavailable tells whether it makes sense to try again.
// After an error, ToTag is unchanged.
func Copy(ctx context.Context, cfg CopyConfig) (*CopyResult, error) {
	if cfg.From == nil || cfg.To == nil || cfg.Tag == "" {
		return nil, errors.New("copy: from, to and tag are needed")
	}
	if cfg.ToTag == "" {
		cfg.ToTag = cfg.Tag
	}
	if isDigest(cfg.ToTag) {
		return nil, fmt.Errorf("copy %s: give the copy a tag in %s", cfg.Tag, cfg.To.Name())
	}
	c := &copier{from: cfg.From, to: cfg.To, mountFrom: mountCandidates(cfg), log: cfg.Log, onProgress: cfg.Progress}
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	var err error
	if c.state, err = openStateFolder(cfg.StateDir, "copy", c.to.Name()+":"+cfg.ToTag); err != nil {
		return nil, err
	}
	result, err := c.copyImage(ctx, cfg)
	if closeErr := c.state.release(err == nil); err == nil && closeErr != nil {
		c.log.Warn("the saved progress of the copy cannot be removed", "error", closeErr)
	}
	return result, err
}

func isDigest(reference string) bool { return strings.Contains(reference, ":") }

// mountCandidates returns the repositories to mount from, in the order in which they are tried.
func mountCandidates(cfg CopyConfig) []string {
	var names []string
	if cfg.From.Reference.Host() == cfg.To.Reference.Host() {
		names = append(names, cfg.From.Reference.Repository)
	}
	names = append(names, cfg.MountFrom...)
	return slices.DeleteFunc(names, func(name string) bool { return name == cfg.To.Reference.Repository })
}

func (c *copier) copyImage(ctx context.Context, cfg CopyConfig) (*CopyResult, error) {
	root, err := c.from.Resolve(ctx, cfg.Tag)
	if err != nil {
		return nil, fmt.Errorf("image %s of %s: %w", cfg.Tag, c.from.Name(), err)
	}
	if cfg.Verbatim {
		return c.copyGraph(ctx, cfg, root, nil)
	}
	image, err := model.Resolve(ctx, c.from, root.Digest.String())
	why, lost := errors.AsType[*model.OrdinaryError](err)
	if lost = lost && why.MetadataLost; !lost {
		result, err := c.copyGraph(ctx, cfg, root, image) // copyGraph finds other errors of Resolve again if they matter
		if why, lost = errors.AsType[*model.OrdinaryError](err); !lost {
			return result, err
		}
	}
	result, err := c.restoreImage(ctx, cfg, root, why.Reason)
	if errors.Is(err, errOtherTar) {
		c.log.Warn("the model's metadata cannot be restored, and the image is copied as it is", "error", err)
		c.sent.Store(0) // what was sent for the failed attempt does not count
		c.present.Store(0)
		return c.copyGraph(ctx, cfg, root, nil)
	}
	return result, err
}

// copyGraph copies the image without changes. image may be nil. If it is not nil and the copy would lack part of its
// metadata, the error is a *model.OrdinaryError.
func (c *copier) copyGraph(ctx context.Context, cfg CopyConfig, root ocispec.Descriptor, image *model.Image) (*CopyResult, error) {
	name := cfg.Tag
	if isDigest(name) {
		name = cfg.ToTag // the tag of the ModelPack manifest is derived from the tag of the image
	}
	graph, err := readGraph(ctx, c.from, root, cfg.Tag, name+model.ModelPackSuffix, c.log)
	if err != nil {
		return nil, err
	}
	result := &CopyResult{
		Root: graph.root.Desc, ModelPack: graph.modelPack.Desc,
		Manifests: len(graph.manifests), Blobs: len(graph.blobs),
	}
	if image != nil {
		if err := graph.checkMetadata(image); err != nil {
			return nil, err
		}
	}
	c.blobs, c.size = graph.blobs, 0
	for _, desc := range c.blobs {
		c.size += desc.Size
	}
	result.Bytes = c.size
	for _, m := range graph.manifests {
		result.Bytes += m.Desc.Size
	}
	if err := c.copyBlobs(ctx, cfg.Parallel); err != nil {
		if told, ok := errors.AsType[*registry.Error](err); image != nil && ok && errors.Is(err, errdef.ErrNotFound) && told.IsOf(c.from) {
			return nil, &model.OrdinaryError{MetadataLost: true, Reason: err}
		}
		return nil, err
	}
	if err := c.pushManifests(ctx, graph, cfg.ToTag); err != nil {
		return nil, err
	}
	result.BytesSent, result.BytesMounted, result.BytesPresent = c.sent.Load(), c.mounted.Load(), c.present.Load()
	return result, nil
}

func (c *copier) copyBlobs(ctx context.Context, parallel int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelOr(parallel))
	for i := range c.blobs {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err // another blob failed
			}
			return c.copyBlob(ctx, i)
		})
	}
	return group.Wait()
}

// pushManifests pushes the manifests and then the tags. Each manifest is pushed after those that it
// refers to. So an image becomes visible only when it is complete.
func (c *copier) pushManifests(ctx context.Context, graph *imageGraph, tag string) error {
	listed := make(map[digest.Digest][]ocispec.Descriptor) // the referrers that To has, by subject
	for _, m := range graph.manifests {
		there, err := c.to.Exists(ctx, m.Desc)
		if err == nil && there {
			there, err = c.isListed(ctx, m, listed)
		}
		if err != nil {
			return err
		}
		if there {
			c.present.Add(m.Desc.Size)
			continue
		}
		if err := c.to.Push(ctx, m.Desc, bytes.NewReader(m.Raw)); err != nil {
			return err
		}
		c.sent.Add(m.Desc.Size)
	}
	if graph.modelPack.Raw != nil {
		if err := c.setTag(ctx, graph.modelPack, tag+model.ModelPackSuffix); err != nil {
			return err
		}
	}
	for name, signature := range graph.signatures {
		if err := c.setTag(ctx, signature, name); err != nil {
			return err
		}
	}
	return c.setTag(ctx, graph.root, tag)
}

// isListed reports whether To lists m as a referrer of its subject, or m has no subject. Registries
// without the referrers API list referrers under a special tag. oras-go writes this tag after the
// manifest, so an interrupted Copy may have left it out. known has the lists that were read
// already.
func (c *copier) isListed(ctx context.Context, m model.Document, known map[digest.Digest][]ocispec.Descriptor) (bool, error) {
	subject, err := subjectOf(m)
	if err != nil || subject.Digest == "" {
		return true, err
	}
	list, asked := known[subject.Digest]
	if !asked {
		if list, err = c.to.ListReferrers(ctx, subject, maxGraph); err != nil {
			return false, err
		}
		known[subject.Digest] = list
	}
	return slices.ContainsFunc(list, func(r ocispec.Descriptor) bool { return r.Digest == m.Desc.Digest }), nil
}

// setTag tags a manifest, unless the tag already points to it. Some registries do not allow a tag to be written again.
func (c *copier) setTag(ctx context.Context, manifest model.Document, tag string) error {
	switch desc, err := c.to.Resolve(ctx, tag); {
	case err == nil && desc.Digest == manifest.Desc.Digest:
		return nil
	case err != nil && !errors.Is(err, errdef.ErrNotFound):
		return err
	}
	return c.to.PushReference(ctx, manifest.Desc, bytes.NewReader(manifest.Raw), tag)
}

func (c *copier) reportProgress(i int, done int64, reused bool) {
	if c.onProgress == nil {
		return
	}
	desc := c.blobs[i]
	c.onProgress(Progress{Layer: i, Layers: len(c.blobs), Name: blobName(desc), Done: done, Size: desc.Size, Total: c.size, Reused: reused})
}

// blobName returns a name of the blob for the user.
func blobName(desc ocispec.Descriptor) string {
	for _, key := range []string{model.AnnotationFilePath, ocispec.AnnotationTitle} {
		if name := desc.Annotations[key]; name != "" {
			return name
		}
	}
	return fmt.Sprintf("%s:%.12s", desc.Digest.Algorithm(), desc.Digest.Encoded())
}

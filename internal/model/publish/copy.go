package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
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
	// AllowLostSignatures turns ErrLostSignatures into a warning.
	AllowLostSignatures bool
	// AllSignatures is for an original that is deleted afterwards. Copy then does not believe a list of
	// tags that lacks a tag which it may not read.
	AllSignatures bool
	// Expect is the digest that the copy must have, or "". Any other one is a *DigestError.
	Expect digest.Digest
	// KeepTag returns a *TagError if ToTag names other content than the files of the image.
	KeepTag bool
	// CheckSize gets the size of all blobs before Copy reads a layer. Its error ends the copy. It may be nil.
	CheckSize func(bytes int64) error
	// Parallel is the number of blobs that are copied at once. Each one takes 12 MiB of memory, and all of them
	// together up to 60 MiB more for further connections to From. 0 means 4, and more within Uploads if that is faster.
	Parallel int
	// Uploads, InTurns and Meter are as in PackConfig.
	Uploads *Uploads
	InTurns bool
	Meter   *flowmeter.Meter
	// Wait is called before each chunk of a blob, and may delay it. It may be nil.
	Wait func(ctx context.Context) error
	// Finished is called with each blob as soon as To has it, from several goroutines. It may be nil.
	Finished func(ocispec.Descriptor)
	// Progress is called for each blob, from several goroutines, and must not block. It may be nil.
	Progress func(Progress)
	// Warn gets what the user should know although the work goes on. If it is nil, Log does.
	Warn func(text string)
	// Log may be nil.
	Log *slog.Logger
}

func (cfg CopyConfig) checkSize(blobs []ocispec.Descriptor) error {
	if cfg.CheckSize == nil {
		return nil
	}
	var sum int64
	for _, b := range blobs {
		sum += min(b.Size, math.MaxInt64-sum) // a manifest can claim any size
	}
	return cfg.CheckSize(sum)
}

// CopyResult is the result of Copy. Bytes is the sum of BytesSent, BytesMounted and BytesPresent.
type CopyResult struct {
	// Root is the index or manifest that ToTag names.
	Root ocispec.Descriptor
	// ModelPack is the ModelPack manifest, whose tag is ToTag + model.ModelPackSuffix. It is empty
	// if From has none for this image, or if To refuses it.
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
	from       *registry.Repository
	to         *registry.Repository // nil in CopyToLayout
	dest       *destination         // writes to the repository to
	opener     blobOpener           // reads the repository from
	wait       func(ctx context.Context) error
	mountFrom  []string
	log        *slog.Logger
	onProgress func(Progress)
	onFinished func(ocispec.Descriptor)
	state      *stateFolder

	blobs   []ocispec.Descriptor
	size    int64   // of all blobs, in bytes
	tallies []tally // by blob
}

// Copy copies an image to another repository: the index or manifest that Tag names, everything it
// refers to, and the manifests that refer to it, such as signatures. It works for all OCI and
// Docker (schema 2) images. With a model image, it also copies the ModelPack manifest, and restores
// metadata that another tool has lost. It sends only what To lacks.
//
// The digest of each blob is checked before the blob exists in To. If Copy is interrupted, the next
// call resumes it. The error is a *registry.Error, which names the registry that failed,
// ErrLostSignatures, or says what is wrong with the image. registry.Unavailable tells whether it makes sense
// to try again. After an error, ToTag is unchanged, or names the complete copy.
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
	c, err := newCopier(cfg)
	if err != nil {
		return nil, err
	}
	result, err := c.copyImage(ctx, cfg)
	if closeErr := c.state.release(err == nil); err == nil && closeErr != nil {
		c.log.Warn("the saved progress of the copy cannot be removed", "error", closeErr)
	}
	return result, err
}

// newCopier returns a copier. The caller releases its state.
func newCopier(cfg CopyConfig) (c *copier, err error) {
	c = &copier{
		from: cfg.From, to: cfg.To, opener: newCopyOpener(cfg.From), wait: cfg.Wait,
		mountFrom: mountCandidates(cfg), log: cfg.Log, onProgress: cfg.Progress, onFinished: cfg.Finished,
	}
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	c.dest = newDestination(cfg.To, c.log, cfg.Warn)
	c.dest.setUploads(cfg.Uploads, cfg.Parallel, cfg.InTurns)
	c.dest.uploader.Meter = cfg.Meter
	c.state, err = c.dest.openState(cfg.StateDir, "copy", cfg.ToTag)
	return c, err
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
		return c.copyGraph(ctx, cfg, root, nil)
	}
	return result, err
}

// copyGraph copies the image without changes. image may be nil. If it is not nil and the copy would lack part of its
// metadata, the error is a *model.OrdinaryError.
func (c *copier) copyGraph(ctx context.Context, cfg CopyConfig, root ocispec.Descriptor, image *model.Image) (*CopyResult, error) {
	graph, result, err := c.readImage(ctx, cfg, root)
	if err != nil {
		return nil, err
	}
	if image != nil {
		if err := graph.checkMetadata(image); err != nil {
			return nil, err
		}
	}
	if err := c.checkTarget(ctx, cfg, graph); err != nil {
		return nil, err
	}
	if err := cfg.checkSize(graph.blobs); err != nil {
		return nil, err
	}
	c.planBlobs(graph.blobs)
	var absent []bool
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	asking.Go(func() { absent = c.findAbsent(ctx, graph.manifests) })
	end := &copyEnd{copier: c, cfg: cfg, graph: graph, absent: func() []bool {
		asking.Wait()
		return absent
	}}
	err = c.dest.writeImage(ctx, imageParts{
		tag: cfg.ToTag, count: len(c.blobs), missingBytes: c.missingBytes, prepare: end.prepare, finish: end.finish,
		send: func(ctx context.Context, i int) ([]ocispec.Descriptor, error) {
			err := c.copyBlob(ctx, i)
			if told, ok := errors.AsType[*registry.Error](err); image != nil && ok && errors.Is(err, errdef.ErrNotFound) && told.IsOf(c.from) {
				err = &model.OrdinaryError{MetadataLost: true, Reason: err}
			}
			return c.blobs[i : i+1], err
		},
	})
	if err != nil {
		return nil, err
	}
	result.ModelPack = end.modelPack
	c.countBytes(result, end.manifests)
	return result, nil
}

// ErrLostSignatures means that signatures or other referrers cannot be read, cannot be written, or would
// not count for the copy.
var ErrLostSignatures = errors.New("the copy may lack signatures or attestations of the image")

// mayLoseSignatures returns ErrLostSignatures with its cause, or only warns if cfg allows that. cause may be nil.
func (cfg CopyConfig) mayLoseSignatures(cause error) error {
	if cause == nil {
		return nil
	}
	err := fmt.Errorf("%w: %w", ErrLostSignatures, cause)
	if !cfg.AllowLostSignatures {
		return err
	}
	warnOrLog(cfg.Warn, cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)))(err.Error())
	return nil
}

// staysInRepository reports whether the copy is only another tag, which has the signatures of the original.
func (cfg CopyConfig) staysInRepository() bool {
	return cfg.To != nil && cfg.From.Name() == cfg.To.Name()
}

// newReader returns a reader of From that looks for signatures as thoroughly as cfg asks.
func (c *copier) newReader(cfg CopyConfig) *graphReader {
	reader := newGraphReader(c.from, c.log)
	reader.allSignatures, reader.looksUpAllTags = cfg.AllSignatures, !cfg.AllowLostSignatures
	return reader
}

// readImage returns what belongs to the image root, and the result of its copy without the counts of bytes.
func (c *copier) readImage(ctx context.Context, cfg CopyConfig, root ocispec.Descriptor) (*imageGraph, *CopyResult, error) {
	name := cfg.Tag
	if isDigest(name) {
		name = cfg.ToTag // the tag of the ModelPack manifest is derived from the tag of the image
	}
	graph, err := c.newReader(cfg).readGraph(ctx, root, cfg.Tag, name+model.ModelPackSuffix)
	if err != nil {
		return nil, nil, err
	}
	if !cfg.staysInRepository() {
		if err := cfg.mayLoseSignatures(graph.unread); err != nil {
			return nil, nil, err
		}
	}
	return graph, &CopyResult{
		Root: graph.root.Desc, ModelPack: graph.modelPack.Desc,
		Manifests: len(graph.manifests), Blobs: len(graph.blobs),
	}, nil
}

// checkTarget returns an error if the image must not get the tag cfg.ToTag.
func (c *copier) checkTarget(ctx context.Context, cfg CopyConfig, graph *imageGraph) error {
	if graph.modelPack.Raw != nil {
		if err := checkModelTag(cfg.ToTag); err != nil {
			return err
		}
	}
	root := graph.root.Desc.Digest
	var layers []model.Layer
	if cfg.KeepTag {
		if image, err := model.Resolve(ctx, c.from, root.String()); err == nil { // others are compared by digest
			layers = image.Layers
		}
	}
	return c.checkContent(ctx, cfg, root, layers)
}

// checkContent applies cfg.Expect and cfg.KeepTag to the image d.
func (c *copier) checkContent(ctx context.Context, cfg CopyConfig, d digest.Digest, layers []model.Layer) (err error) {
	if cfg.Expect != "" && cfg.Expect != d {
		return &DigestError{Want: cfg.Expect, Got: d}
	}
	if cfg.KeepTag {
		_, err = CheckTag(ctx, c.to, cfg.ToTag, d, FilesOf(layers))
	}
	return err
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

package publish

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/model"
)

// Uploader uploads a blob in chunks. The digest is needed only at the end. An upload is identified by
// its location, which changes with each call. A location stays valid after this process ends.
type Uploader interface {
	// StartUpload begins an upload.
	StartUpload(ctx context.Context) (location string, err error)
	// UploadStatus returns how many bytes of the upload the registry has. The error is
	// errdef.ErrNotFound if the registry does not know the upload.
	UploadStatus(ctx context.Context, location string) (next string, offset int64, err error)
	// UploadChunk sends the bytes from offset on. The error is errdef.ErrNotFound as above.
	UploadChunk(ctx context.Context, location string, offset int64, chunk []byte) (next string, err error)
	// CommitUpload ends the upload of size bytes. The blob d exists from then on. The error is
	// errdef.ErrNotFound as above, or if the registry computed another digest.
	CommitUpload(ctx context.Context, location string, d digest.Digest, size int64) error
}

// Registry is the repository to which Pack writes.
type Registry interface {
	oras.Target
	TagLister
	Uploader
	// Name returns "host/repository".
	Name() string
}

// PackConfig says what is packed, and where to.
type PackConfig struct {
	Source Source
	// Files are the files of Source, if the caller has listed them already.
	Files  []model.File
	Target Registry
	// Tag is the tag of the image. It is written last.
	Tag string
	// AllowIncomplete packs the model even if parts of it seem to be missing. See IncompleteError.
	AllowIncomplete bool
	// StateDir is where the progress is saved, so that an interrupted Pack can be resumed. If it is
	// empty, nothing is saved.
	StateDir string
	// Parallel is the number of layers that are packed at once. Each one takes 16 MiB of memory. 0
	// means 4.
	Parallel int
	// Progress is called from several goroutines and must not block. It may be nil.
	Progress func(Progress)
	// Log may be nil.
	Log *slog.Logger
}

// PackResult is the result of Pack.
type PackResult struct {
	Image *model.Image
	// ModelPack is the ModelPack manifest. Its tag is Tag + model.ModelPackSuffix.
	ModelPack ocispec.Descriptor
	// LayersReused is the number of layers that the repository had already.
	LayersReused int
	// BytesRead is what was read from the source, BytesSent what was sent to the registry.
	BytesRead, BytesSent int64
}

// packer is one call of Pack.
type packer struct {
	source     Source
	target     Registry
	log        *slog.Logger
	onProgress func(Progress)
	state      packState

	layers       []model.Layer  // as planned, without digests
	groups       [][]model.File // the files of each layer
	size         int64          // of all layers, in bytes
	inRepository *repositoryLayers

	reused      atomic.Int64
	read, sent  atomic.Int64 // bytes
	checksumsMu sync.Mutex   // serializes calls to the source's KeepChecksums
}

// Pack packs the files of a source into a model image in a repository. It reads each file once, and
// hashes the bytes while it sends them. It does not send layers that the repository has already. If
// the source knows the checksums of the files, it does not even read these layers. If Pack was
// interrupted, the next call resumes the uploads.
//
// The error is that of the source (a file that changed while it was packed, a wrong checksum), that
// of the registry, or a *model.PathError for a file that cannot be in an image.
func Pack(ctx context.Context, cfg PackConfig) (*PackResult, error) {
	if cfg.Source == nil || cfg.Target == nil || cfg.Tag == "" {
		return nil, errors.New("pack: source, target and tag are needed")
	}
	p := &packer{source: cfg.Source, target: cfg.Target, log: cfg.Log, onProgress: cfg.Progress}
	if p.log == nil {
		p.log = slog.New(slog.DiscardHandler)
	}
	folder, err := openStateFolder(cfg.StateDir, "pack", p.target.Name()+":"+cfg.Tag)
	if err != nil {
		return nil, err
	}
	p.state = packState{folder}
	result, err := p.packModel(ctx, cfg)
	if closeErr := p.state.release(err == nil); err == nil && closeErr != nil {
		p.log.Warn("the saved progress of the pack cannot be removed", "error", closeErr)
	}
	return result, err
}

func (p *packer) packModel(ctx context.Context, cfg PackConfig) (*PackResult, error) {
	if err := p.planLayers(ctx, cfg); err != nil {
		return nil, err
	}
	if err := p.readRepository(ctx, cfg.Tag); err != nil {
		return nil, err
	}
	parallel := parallelOr(cfg.Parallel)
	if s, ok := p.source.(interface{ Sequential() bool }); ok && s.Sequential() {
		parallel = 1
	}
	layers, err := p.packLayers(ctx, parallel)
	if err != nil {
		return nil, err
	}
	docs, err := model.DescribeImage(layers)
	if err != nil {
		return nil, err
	}
	sent, err := pushDocuments(ctx, p.target, docs, cfg.Tag)
	if err != nil {
		return nil, err
	}
	return &PackResult{
		Image: &model.Image{
			Reference: cfg.Tag,
			Index:     docs.Index.Desc,
			Manifest:  docs.Manifests[0].Desc,
			Table:     docs.Table.Desc,
			Layers:    layers,
		},
		ModelPack:    docs.ModelPack.Desc,
		LayersReused: int(p.reused.Load()),
		BytesRead:    p.read.Load(),
		BytesSent:    p.sent.Load() + sent,
	}, nil
}

// planLayers lists the files of the source and divides them into layers.
func (p *packer) planLayers(ctx context.Context, cfg PackConfig) (err error) {
	files := cfg.Files
	if files == nil {
		if files, err = p.source.List(ctx); err != nil {
			return fmt.Errorf("list the source: %w", err)
		}
	}
	if !cfg.AllowIncomplete {
		if err := checkComplete(ctx, p.source, files); err != nil {
			return err
		}
	}
	if p.layers, p.groups, err = model.PlanLayers(files); err != nil {
		return err
	}
	for _, l := range p.layers {
		p.size += l.Size
	}
	return nil
}

// readRepository finds out which layers the repository has already. Images that cannot be read are
// ignored: some layers may then be sent again. It returns an error only if the registry cannot be
// reached.
func (p *packer) readRepository(ctx context.Context, tag string) (err error) {
	if p.inRepository, err = readRepositoryLayers(ctx, p.target, tag); err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if failed, ok := errors.AsType[*registry.Error](err); ok && failed.Status == 0 {
		return err
	}
	p.log.Debug("some images of the repository cannot be read: layers that it has may be sent again", "error", err)
	return nil
}

// parallelOr returns the number of layers that are transferred at once: configured if it is positive, otherwise 4.
func parallelOr(configured int) int {
	if configured > 0 {
		return configured
	}
	return 4
}

func (p *packer) packLayers(ctx context.Context, parallel int) ([]model.Layer, error) {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	layers := make([]model.Layer, len(p.layers))
	for i := range p.layers {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err // another layer failed
			}
			layer, err := p.packLayer(ctx, i)
			layers[i] = layer
			return err
		})
	}
	return layers, group.Wait()
}

// pushDocuments pushes the manifests of an image and everything that they refer to except the layers.
// Each document is pushed after those that it refers to, and the tag is written last. So the image
// becomes visible only when it is complete. It returns the number of bytes that it sent.
func pushDocuments(ctx context.Context, target Registry, docs *model.Documents, tag string) (sent int64, err error) {
	if n := docs.Table.Desc.Size; n > model.MaxTable {
		return 0, fmt.Errorf("the model has too many files: its file table would have %d bytes, the limit is %d", n, model.MaxTable)
	}
	manifests := append(slices.Clone(docs.Manifests), docs.Index, docs.ModelPack)
	for _, manifest := range manifests {
		if n := manifest.Desc.Size; n > model.MaxManifest {
			return 0, fmt.Errorf("a manifest would have %d bytes, registries take %d", n, model.MaxManifest)
		}
	}
	for _, doc := range slices.Concat([]model.Document{docs.Table}, docs.Configs, manifests) {
		n, err := pushDocument(ctx, target, doc)
		if sent += n; err != nil {
			return sent, err
		}
	}
	if err := target.Tag(ctx, docs.ModelPack.Desc, tag+model.ModelPackSuffix); err != nil {
		return sent, err
	}
	return sent, target.Tag(ctx, docs.Index.Desc, tag)
}

// pushDocument pushes a document unless the registry has it. It returns the number of bytes that it
// sent.
func pushDocument(ctx context.Context, target Registry, d model.Document) (sent int64, err error) {
	if ok, err := target.Exists(ctx, d.Desc); err != nil || ok {
		return 0, err
	}
	return d.Desc.Size, target.Push(ctx, d.Desc, bytes.NewReader(d.Raw))
}

// keepChecksums passes the checksums of a layer's files to the source, if it is a ChecksumKeeper.
func (p *packer) keepChecksums(l model.Layer) {
	keeper, ok := p.source.(ChecksumKeeper)
	if !ok {
		return
	}
	sums := make(map[string]digest.Digest, len(l.Files))
	for _, f := range l.Files {
		sums[f.Path] = f.SHA256
	}
	p.checksumsMu.Lock()
	defer p.checksumsMu.Unlock()
	keeper.KeepChecksums(sums)
}

func (p *packer) reportProgress(i int, done int64, reused bool) {
	if p.onProgress == nil {
		return
	}
	l := p.layers[i]
	p.onProgress(Progress{Layer: i, Layers: len(p.layers), Name: layerName(l), Done: done, Size: l.Size, Total: p.size, Reused: reused})
}

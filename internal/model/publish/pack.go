package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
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
	// Lenders are read instead of Source, as far as they have the same files.
	Lenders Lenders
	// Nearby opens a copy of the files, which all need a hash as their checksum. It may be nil. Source is
	// read only where this fails, or has wrong bytes.
	Nearby OpenFunc
	// AllowIncomplete packs the model even if parts of it seem to be missing. See IncompleteError and ErrAmbiguous.
	AllowIncomplete bool
	// Rules are the packing rules. The source has to choose its files by the same ones.
	Rules model.Rules
	// Repeatable makes the digest independent of the other images in the repository. Without it, a
	// reused layer keeps the checksums of the source that it was first packed from.
	Repeatable bool
	// Expect is the digest that the image must have, or "". Any other one is a *DigestError.
	// It implies AllowIncomplete. Logins are packed only if this image holds them.
	Expect digest.Digest
	// EarlierChecksums has, for images that were packed before, the source's checksums in their file tables, in the
	// order of the paths. The files of such an image give it again, even if the source has other checksums now.
	EarlierChecksums map[digest.Digest][]string
	// KeepTag returns a *TagError if Tag names other content. If it names a model with the same
	// files, that image is the result, unless Expect asks for another one.
	KeepTag bool
	// StateDir is where the progress is saved, so that an interrupted Pack can be resumed. If it is
	// empty, nothing is saved. If it cannot be written, that is only a warning.
	StateDir string
	// Parallel is the number of layers that are packed at once. Each one takes 8 MiB of memory. 0
	// means 4, and more within Uploads if that is faster.
	Parallel int
	// Uploads can be shared with other transfers. nil means the defaults, for this one alone.
	Uploads *Uploads
	// InTurns packs only as many large layers at once as make the packing faster, so that the first ones finish early.
	InTurns bool
	// Finished is called with each layer as soon as the registry has it, from several goroutines. It may be nil.
	Finished func(ocispec.Descriptor)
	// Described is like Finished, and is called before it. The registry also has the layer's hash layer.
	Described func(model.Layer)
	// Progress is called from several goroutines and must not block. It may be nil.
	Progress func(Progress)
	// Meter finds the slowest step. It may be nil.
	Meter *flowmeter.Meter
	// Warn gets what the user should know although the work goes on. If it is nil, Log does.
	Warn func(text string)
	// Log may be nil.
	Log *slog.Logger
}

// PackResult is the result of Pack.
type PackResult struct {
	Image *model.Image
	// ModelPack is the ModelPack manifest. Its tag is Tag + model.ModelPackSuffix. It is empty if
	// the registry refuses it, or if KeepTag has kept another image.
	ModelPack ocispec.Descriptor
	// Rules are packing rules that give the layers of Image. See RulesToRecord.
	Rules model.Rules
	// LayersReused is the number of layers that the repository had already.
	LayersReused int
	// Unread are the layers that were taken from the repository or a proven Lender as they describe themselves.
	Unread []model.Layer
	// BytesRead is what was read from the source, BytesSent what was sent to the registry.
	BytesRead, BytesSent int64
	// HashedAll means that this call has computed the image's digest from the source alone. Otherwise it has believed
	// the repository or its saved progress. See CheckDigest.
	HashedAll bool
}

// packer is one call of Pack.
type packer struct {
	source     Source
	target     Registry
	dest       *destination // writes to target
	uploads    *Uploads
	caller     readahead.Caller // for reading a source; zero until layers are sent
	meter      *flowmeter.Meter // may be nil
	log        *slog.Logger
	onProgress func(Progress)
	state      packState

	layers       []model.Layer  // without digests until they are packed
	groups       [][]model.File // the files of each layer
	size         int64          // of all layers, in bytes
	lenders      Lenders
	nearby       OpenFunc // may be nil
	inRepository *repositoryLayers
	expected     []ocispec.Descriptor // see findExpectedLayers
	tagLooksSame bool                 // the tag is kept, and its files have the same paths and sizes
	logins       *LoginError          // those of the source, if the expected image may hold them already

	reused      []bool // by layer
	streams     streamCounts
	sent        atomic.Int64 // bytes
	believed    atomic.Bool  // the opposite of PackResult.HashedAll
	checksumsMu sync.Mutex   // serializes calls to the source's KeepChecksums
}

// Pack packs the files of a source into a model image in a repository. It reads each file once, and
// hashes the bytes while it sends them. It does not send layers that the repository has already. If
// the source knows the checksums of the files, it does not even read these layers. If Pack was
// interrupted, the next call resumes the uploads.
//
// The error is that of the source (a file that changed while it was packed, a wrong checksum), that
// of the registry, a *LoginError, an *IncompleteError, ErrAmbiguous, or a *model.PathError for a file
// that cannot be in an image.
func Pack(ctx context.Context, cfg PackConfig) (*PackResult, error) {
	if cfg.Source == nil || cfg.Target == nil || cfg.Tag == "" {
		return nil, errors.New("pack: source, target and tag are needed")
	}
	if err := checkModelTag(cfg.Tag); err != nil {
		return nil, err
	}
	p := &packer{
		source: cfg.Source, target: cfg.Target, log: cfg.Log, onProgress: cfg.Progress, meter: cfg.Meter,
		lenders: cfg.Lenders, nearby: cfg.Nearby, uploads: cfg.Uploads.orOwn(),
	}
	if p.log == nil {
		p.log = slog.New(slog.DiscardHandler)
	}
	p.dest = newDestination(cfg.Target, p.log, cfg.Warn)
	if isSequential(p.source) {
		cfg.Parallel = 1
	}
	p.dest.setUploads(p.uploads, cfg.Parallel, cfg.InTurns)
	p.dest.uploader.Meter = cfg.Meter
	folder, err := p.dest.openState(cfg.StateDir, "pack", cfg.Tag)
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
	if p.logins != nil {
		if err := p.checkExpected(ctx, cfg); err != nil {
			return nil, err
		}
	}
	p.expected = p.findExpectedLayers(ctx, cfg)
	if cfg.KeepTag && !p.repairsMetadata(ctx, cfg) { // most other content shows before anything is sent
		// Some registries deny reading a repository until the first upload has created it.
		same, err := CheckTag(ctx, p.target, cfg.Tag, "", slices.Concat(p.groups...))
		if err != nil && !registry.Refused(err) {
			return nil, err
		}
		p.tagLooksSame = same != nil
	}
	p.caller = p.dest.uploader.Turns.Caller()
	var result *PackResult
	err := p.dest.writeImage(ctx, imageParts{
		tag: cfg.Tag, count: len(p.layers), missingBytes: p.missingBytes,
		send: func(ctx context.Context, i int) ([]ocispec.Descriptor, error) {
			layer, err := p.packLayer(ctx, i)
			if err != nil {
				return nil, err
			}
			p.layers[i] = layer
			if cfg.Described != nil {
				cfg.Described(layer)
			}
			if cfg.Finished != nil {
				cfg.Finished(blobsOf(layer)[0])
			}
			return blobsOf(layer), nil
		},
		finish: func(ctx context.Context) (err error) {
			result, err = p.finishImage(ctx, cfg)
			return err
		},
	})
	if err != nil {
		return nil, err
	}
	for _, reused := range p.reused {
		if reused {
			result.LayersReused++
		}
	}
	result.HashedAll = !p.believed.Load()
	result.BytesRead, result.BytesSent = p.streams.read.Load(), p.sent.Load()+p.dest.written.Load()
	return result, nil
}

// parallel returns the number of layers that are read at once.
func (p *packer) parallel(cfg PackConfig) int {
	if isSequential(p.source) {
		return 1
	}
	return parallelOr(cfg.Parallel)
}

// finishImage makes an image of the layers, which the registry has.
func (p *packer) finishImage(ctx context.Context, cfg PackConfig) (*PackResult, error) {
	docs, err := p.describeImage(cfg)
	if err != nil {
		return nil, err
	}
	index := docs.Index.Desc
	result := &PackResult{Rules: RulesToRecord(p.source, cfg.Rules)}
	if cfg.KeepTag {
		if result.Image, err = CheckTag(ctx, p.target, cfg.Tag, index.Digest, FilesOf(p.layers)); err != nil {
			return nil, err
		}
	}
	if kept := result.Image; kept != nil && kept.Index.Digest != "" && cfg.Expect == "" {
		p.believed.Store(true)
		result.Rules, result.Unread = rulesOfKept(kept.Layers, p.layers, result.Rules), kept.Layers
		p.dest.warn("the tag " + cfg.Tag + " has the same files already, and its image is kept; it was packed " +
			"from another source or by other rules, so this source may not give it again if it is lost")
		return result, nil
	}
	for i, layer := range p.layers {
		if p.reused[i] {
			result.Unread = append(result.Unread, layer)
		}
	}
	result.Image = &model.Image{
		Reference: cfg.Tag, Index: index, Manifest: docs.Manifests[0].Desc, Table: docs.Table.Desc, Layers: p.layers,
	}
	result.ModelPack, err = p.dest.pushDocuments(ctx, docs, p.layers, cfg.Tag)
	return result, err
}

// planLayers lists the files of the source and divides them into layers.
func (p *packer) planLayers(ctx context.Context, cfg PackConfig) (err error) {
	files := cfg.Files
	if files == nil {
		if files, err = ListFor(ctx, p.source, cfg.Expect); err != nil {
			return fmt.Errorf("list the source: %w", err)
		}
	}
	const maxLoggedNames = 4 << 10
	if text := DescribeLeftOut(p.source, maxLoggedNames); text != "" {
		p.log.Info(text)
	}
	err = CheckLogins(ctx, p.source, files)
	if found, ok := errors.AsType[*LoginError](err); ok && cfg.Expect != "" {
		p.logins, err = found, nil
	}
	var doubts []string
	if err == nil && !cfg.AllowIncomplete && cfg.Expect == "" { // newer checks must not refuse an older image
		doubts, err = checkComplete(ctx, p.source, files)
	}
	for _, text := range slices.Concat(modelSigWarnings(ctx, p.source, files), ListingWarnings(ctx, p.source), doubts) {
		p.dest.warn(text)
	}
	if err != nil {
		return err
	}
	if p.layers, p.groups, err = cfg.Rules.PlanLayers(files); err != nil {
		return err
	}
	p.reused = make([]bool, len(p.layers))
	for _, l := range p.layers {
		p.size += l.Size
	}
	largest := slices.MaxFunc(p.layers, func(a, b model.Layer) int { return cmp.Compare(a.Size, b.Size) })
	p.dest.warnOfSize(layerName(largest), largest.Size)
	return nil
}

// readRepository finds out which layers the repository has already. Images that cannot be read are
// ignored: some layers may then be sent again. It returns an error only if the registry cannot be
// reached.
func (p *packer) readRepository(ctx context.Context, tag string) (err error) {
	if p.inRepository, err = readRepositoryLayers(ctx, p.target, tag, p.groups); err == nil {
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
	return upload.Usual
}

// keepChecksums passes the checksums of a layer's files to the source, if it is a ChecksumKeeper.
func (p *packer) keepChecksums(l model.Layer) {
	keeper, ok := p.source.(ChecksumKeeper)
	if !ok || p.state.failed.Load() { // the checksums are usually kept on the same disk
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

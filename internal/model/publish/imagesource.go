package publish

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// ImageSource is a Source for the files in an image of another tool. Files in tars are read twice:
// List reads them to verify the layers and to compute the files' checksums, and Pack reads them
// again.
type ImageSource struct {
	from      ImageReader
	revision  digest.Digest
	image     *ordinary.Image
	rules     model.Rules
	windows   *semaphore.Weighted // memory of the decompressors of List
	budget    *ordinary.TarBudget // of the tars of List
	wasPacked bool

	mu          sync.Mutex
	files       map[string]imageFile
	memoryUsed  int64                     // bytes of the files that are kept in memory
	idleCursors map[digest.Digest]*cursor // by compressed layer
	choice      *choice.Choice
	toolFiles   []string // left out
	compressed  bool     // List has found a compressed layer
}

// imageLayer is a layer with the encoding that it really has.
type imageLayer struct {
	ordinary.Layer
	window int64 // the memory that reading it takes, in bytes
}

// imageFile says where a file is in the image.
type imageFile struct {
	layer      *imageLayer
	offset     int64 // in the decompressed layer
	size       int64
	sum        digest.Digest
	executable bool
	header     weights.Header // of a file in a tar
	// content is the content of a small file that is kept in memory, or nil.
	content []byte
}

// Small files of tars are kept in memory, because reading one again would require reading its layer
// up to that file.
const (
	maxFileInMemory = 16 << 20
	maxMemory       = 64 << 20
)

// maxWindows is the memory for all layers that are being decompressed: enough for one layer of
// zstd --long. Each open layer counts as at least minWindow.
const maxWindows, minWindow = 128 << 20, 1 << 20

// OpenImageSource returns the files of an image. It returns nil, nil if containerd can mount the image: such an image
// is copied, not packed. It returns an error if the image cannot be read as a set of files.
func OpenImageSource(ctx context.Context, from ImageReader, reference string) (*ImageSource, error) {
	return OpenImageSourceByRules(ctx, from, reference, model.CurrentRules)
}

// OpenImageSourceByRules is OpenImageSource by the given packing rules.
func OpenImageSourceByRules(ctx context.Context, from ImageReader, reference string, rules model.Rules) (*ImageSource, error) {
	if err := rules.Check(); err != nil {
		return nil, err
	}
	root, err := from.Resolve(ctx, reference)
	if err != nil {
		return nil, err
	}
	image, err := ordinary.ResolveByRules(ctx, from, root.Digest.String(), rules)
	isCopied := func(kind ordinary.Kind) bool {
		return kind == ordinary.Plain || kind == ordinary.Ollama && rules == model.Rules1
	}
	wrong, ofLayer := errors.AsType[*ordinary.LayerError](err)
	switch {
	case ofLayer && isCopied(wrong.Kind) && (rules == model.Rules1 || errors.Is(err, ordinary.ErrRuntimeLayer)):
		return nil, nil
	case errors.Is(err, ordinary.ErrUnsupported):
		return nil, fmt.Errorf("%w: it is neither an image that Kubernetes can mount, nor one that consists of named files", err)
	case err != nil:
		return nil, err
	case isCopied(image.Kind) && rules == model.Rules1:
		return nil, nil
	case isCopied(image.Kind):
		return nil, checkWindows(ctx, from, image)
	}
	return &ImageSource{
		from: from, revision: root.Digest, image: image, rules: rules, choice: choice.ForImage(rules),
		windows: semaphore.NewWeighted(maxWindows), idleCursors: map[digest.Digest]*cursor{},
	}, nil
}

// checkWindows returns an error if nodes have too little memory for a zstd layer of the image.
func checkWindows(ctx context.Context, from ImageReader, image *ordinary.Image) error {
	for _, l := range image.Layers {
		if l.Encoding != ordinary.TarZstd || l.Size == 0 {
			continue
		}
		body, err := openHead(ctx, from, l)
		if err != nil {
			return fmt.Errorf("layer %s: %w", l.Digest, err)
		}
		head, err := io.ReadAll(body)
		body.Close()
		if err == nil {
			_, _, err = ordinary.DetectEncoding(head, l.Encoding)
		}
		if err != nil {
			return fmt.Errorf("layer %s: %w", l.Digest, err)
		}
	}
	return nil
}

func openHead(ctx context.Context, from ImageReader, l ordinary.Layer) (io.ReadCloser, error) {
	return from.OpenRange(ctx, descriptorOf(l), 0, min(l.Size, ordinary.LayerHead))
}

// String names the image.
func (a *ImageSource) String() string { return "image " + a.Revision() }

// Revision returns the digest of the image.
func (a *ImageSource) Revision() string { return a.revision.String() }

// Sequential reports whether the files should be read one after another, in the order of their
// paths.
func (a *ImageSource) Sequential() bool {
	return a.compressed || slices.ContainsFunc(a.image.Layers, isCompressed)
}

func isCompressed(l ordinary.Layer) bool {
	return l.Encoding != ordinary.Raw && l.Encoding != ordinary.Tar
}

// Close closes the layers that are still open.
func (a *ImageSource) Close() { a.closeIdleCursors(0) }

// AllowAnyGrowth lets the layers decompress to any size. It is for an image that was packed before,
// perhaps by a release without that limit.
func (a *ImageSource) AllowAnyGrowth() { a.wasPacked = true }

// LayerBytes returns the size of the image's layers. Unlike List, it reads none of them.
func (a *ImageSource) LayerBytes() (sum int64) {
	for _, l := range a.image.Layers {
		sum += min(l.Size, math.MaxInt64-sum)
	}
	return sum
}

// tarBytes returns the size of the layers that are tars.
func (a *ImageSource) tarBytes() (sum int64) {
	for _, l := range a.image.Layers {
		if l.Encoding != ordinary.Raw {
			sum += l.Size
		}
	}
	return sum
}

// List implements Source.
func (a *ImageSource) List(ctx context.Context) ([]model.File, error) {
	a.files, a.memoryUsed = map[string]imageFile{}, 0
	a.choice, a.toolFiles = choice.ForImage(a.rules), nil
	a.budget = newTarBudget(a.tarBytes())
	if a.wasPacked {
		a.budget = ordinary.NewTarBudget(math.MaxInt64, math.MaxInt64)
	}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(parallelOr(0))
	for _, l := range a.image.Layers {
		add := a.scanLayer
		if l.Encoding == ordinary.Raw {
			add = a.addRawLayer
		}
		group.Go(func() error {
			if err := add(groupCtx, &imageLayer{Layer: l}); err != nil {
				return fmt.Errorf("layer %s: %w", l.Digest, err)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	files := make([]model.File, 0, len(a.files))
	for name, f := range a.files {
		a.compressed = a.compressed || isCompressed(f.layer.Layer)
		files = append(files, model.File{
			Path: name, Size: f.size, Checksum: f.sum.String(), Revision: f.layer.Digest.String(),
			Executable: f.executable && a.rules != model.Rules1,
		})
	}
	return files, nil
}

// CheckNamedFiles is CheckLogins for the layers that are single files. It reads no tars, and replaces
// the result of the last List.
func (a *ImageSource) CheckNamedFiles(ctx context.Context) error {
	a.files = map[string]imageFile{}
	var files []model.File
	for _, l := range a.image.Layers {
		if l.Encoding == ordinary.Raw && !a.choice.OfTool(l.Path) {
			a.files[l.Path] = imageFile{layer: &imageLayer{Layer: l}, size: l.Size}
			files = append(files, model.File{Path: l.Path, Size: l.Size})
		}
	}
	return CheckLogins(ctx, a, files)
}

// Warnings says what the files of the last List lack, compared with the image.
func (a *ImageSource) Warnings() []string {
	tools := choice.Warning("files that tools keep for themselves are left out: %s", slices.Sorted(slices.Values(a.toolFiles)))
	return slices.Concat(tools, a.choice.Warnings())
}

// Dropped names the kit that has the model, if the image is a kit without one.
func (a *ImageSource) Dropped() []string {
	if a.image.BaseKit == "" {
		return nil
	}
	return []string{fmt.Sprintf("the model of this kit is in the kit %.200q, which is "+
		"not packed: to get both, run `kit unpack` and push the folder", a.image.BaseKit)}
}

// Unfinished returns the files that the last List has left out, and that belong to running downloads.
func (a *ImageSource) Unfinished() ([]string, error) {
	return choice.Unfinished(a.choice, a.files), nil
}

// scannedHeader returns the header of a file of weights, if List has read it.
func (a *ImageSource) scannedHeader(name string) (weights.Header, bool) {
	f, ok := a.files[name]
	return f.header, ok && f.layer.Encoding != ordinary.Raw
}

// Open implements Source.
func (a *ImageSource) Open(
	ctx context.Context, name string, offset int64, caller readahead.Caller,
) (io.ReadCloser, error) {
	a.mu.Lock()
	f, ok := a.files[name]
	a.mu.Unlock()
	options := registry.ReadOptions{Throttled: caller.Throttled}
	switch {
	case !ok || offset < 0 || offset > f.size:
		return nil, fmt.Errorf("file %q was not listed with %d bytes", name, offset)
	case f.content != nil:
		return io.NopCloser(bytes.NewReader(f.content[offset:])), nil
	case isCompressed(f.layer.Layer):
		return a.openCompressed(ctx, f.layer, f.offset+offset, f.size-offset, options)
	}
	return a.from.OpenRangeWith(ctx, descriptorOf(f.layer.Layer), f.offset+offset, f.size-offset, options)
}

package publish

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/docker/go-units"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// ImageReader is the repository from which Pull reads. *registry.Repository implements it.
type ImageReader interface {
	oras.ReadOnlyTarget
	// OpenRange returns n bytes of a blob from byte off on. If the connection breaks, it continues
	// with a new one.
	OpenRange(ctx context.Context, desc ocispec.Descriptor, off, n int64) (io.ReadCloser, error)
	// OpenRangeWith is OpenRange with options.
	OpenRangeWith(
		ctx context.Context, desc ocispec.Descriptor, off, n int64, options registry.ReadOptions,
	) (io.ReadCloser, error)
}

// PullConfig says how an image is pulled. The zero value is usable.
type PullConfig struct {
	// Parallel is the number of layers that are read at once. 0 means 4, and up to 16 if they are too small
	// for the connections that make the pull faster.
	Parallel int
	// Progress is called from several goroutines and must not block. It may be nil.
	Progress func(Progress)
	// Log may be nil.
	Log *slog.Logger
	// CheckFiles gets the complete files before they appear, and also a directory that already has the model. skip
	// names subfolders of dir that are not the model's. After an error, Pull deletes what it has received, unless
	// ctx has ended. CheckFiles may be nil.
	CheckFiles func(ctx context.Context, dir string, skip []string) error
}

// PullResult is the result of Pull.
type PullResult struct {
	// Digest is the digest of the index or manifest that the reference named.
	Digest digest.Digest
	// Image describes the model image. It is nil if the image was pulled as an ordinary one.
	Image *model.Image
	// Ordinary says why the image was pulled as an ordinary one, or is nil. An ordinary image needs
	// disk space for its layers in addition to its files.
	Ordinary error
	// Files is the number of files, Size their size in bytes.
	Files int
	Size  int64
	// BytesReceived is what came from the registry. It does not include what an earlier Pull had
	// received.
	BytesReceived int64
}

// Pull restores the files of an image in the directory dir, which must be empty or not exist. The
// sha256 of every layer and every file is verified before any file appears there. A new directory
// appears complete, by one rename. In an existing one, the files appear at the end.
//
// If Pull is interrupted, it leaves a folder whose name ends in ".partial", and the next call continues with it. Pull
// waits while another Pull is writing to dir. If dir already has the model, its files are verified and nothing is
// received. If dir has other files, the error is fs.ErrExist.
func Pull(ctx context.Context, from ImageReader, reference, dir string, cfg PullConfig) (_ *PullResult, err error) {
	tuner := readahead.NewPullTuner(blobLimits(pullRanges))
	p := &puller{
		from: from, blobs: blobOpener{from: from, tuner: tuner.Tuner, forPull: true},
		queue:      layerQueue{fixed: cfg.Parallel, streams: tuner.SureStreams},
		onProgress: cfg.Progress, log: cfg.Log, checkFiles: cfg.CheckFiles,
	}
	if p.log == nil {
		p.log = slog.New(slog.DiscardHandler)
	}
	if err := p.resolveImage(ctx, reference); err != nil {
		return nil, err
	}
	target, exists, err := findTarget(dir)
	if err != nil {
		return nil, err
	}
	if exists && hasFinishedFiles(target) {
		// Do not even write a lock to a directory with other files.
		if there, err := p.hasModel(ctx, target); err != nil || there {
			return &p.result, err
		}
	}
	part, err := openPartialFolder(ctx, target, p.log)
	if err != nil {
		return nil, err
	}
	keep := false
	defer func() { err = errors.Join(err, part.release(keep)) }()
	interrupted := part.wasInterrupted(p.result.Digest)
	if interrupted { // take its files back, so that only foreign ones stay in the target
		if _, err := part.imageFolder(p.result.Digest); err != nil {
			return nil, err
		}
	}
	if part.inside { // another Pull may have finished meanwhile
		if there, err := p.hasModel(ctx, part.target); err != nil || there {
			keep = interrupted && !there
			return &p.result, err
		}
	}
	p.dir, err = part.imageFolder(p.result.Digest)
	if err != nil {
		return nil, err
	}
	files, err := p.fetchFiles(ctx, part.target)
	if err == nil && p.checkFiles != nil {
		err = p.checkFiles(ctx, files, nil)
		if err != nil && ctx.Err() == nil {
			return nil, err
		}
	}
	if err == nil {
		err = p.checkChmod(os.Chmod(files, 0o755))
	}
	if err == nil {
		err = part.moveToTarget(files)
	}
	if err != nil {
		have, sizeErr := disk.BytesBelow(p.dir)
		keep = sizeErr == nil && have > 0
		return nil, err
	}
	return &p.result, nil
}

// puller is one call of Pull.
type puller struct {
	from       ImageReader
	blobs      blobOpener
	queue      layerQueue
	onProgress func(Progress)
	log        *slog.Logger
	checkFiles func(ctx context.Context, dir string, skip []string) error // may be nil

	// ordinary is the image if result.Image is nil.
	ordinary *ordinary.Image
	dir      string // the subfolder for this image in the partialFolder

	result        PullResult
	received      atomic.Int64
	warnedOfModes atomic.Bool
}

// checkChmod returns the error of a chmod, unless the file system refuses all of them. The files are
// right without it, and they were created with modes that let everybody read them.
func (p *puller) checkChmod(err error) error {
	if !disk.CannotChmod(err) {
		return err
	}
	if !p.warnedOfModes.Swap(true) {
		p.log.Warn("this file system refuses chmod: the files may be writable, and programs not executable",
			"error", err)
	}
	return nil
}

// resolveImage reads the description of the image.
func (p *puller) resolveImage(ctx context.Context, reference string) error {
	root, err := p.from.Resolve(ctx, reference)
	if err != nil {
		return err
	}
	p.result.Digest = root.Digest
	image, err := model.Resolve(ctx, p.from, root.Digest.String())
	if err == nil {
		image.Reference = reference
		p.result.Image = image
		p.result.Files, p.result.Size = image.CountFiles()
		return nil
	}
	why, ok := errors.AsType[*model.OrdinaryError](err)
	if !ok {
		return err
	}
	p.result.Ordinary = why
	p.ordinary, err = ordinary.Resolve(ctx, p.from, root.Digest.String())
	return err
}

// hasModel reports whether target, which exists, has the model already. If target has other files,
// it returns an error.
func (p *puller) hasModel(ctx context.Context, target string) (bool, error) {
	names, err := listTarget(target)
	if err != nil || len(names) == 0 {
		return false, err
	}
	if p.result.Image == nil {
		return false, occupiedError(target + " is not empty: choose a new directory, or remove it first")
	}
	other, err := p.compareFolder(ctx, target)
	if err == nil && other != "" {
		err = occupiedError(fmt.Sprintf("%s has other files than this model (%s): choose a new directory, or remove it first", target, other))
	}
	if err == nil && p.checkFiles != nil {
		err = p.checkFiles(ctx, target, []string{partialInside, "lost+found"})
	}
	return err == nil, err
}

// occupiedError is an fs.ErrExist with a text for the user.
type occupiedError string

// Error implements error.
func (e occupiedError) Error() string { return string(e) }

// Is makes errors.Is(err, fs.ErrExist) true.
func (e occupiedError) Is(target error) bool { return target == fs.ErrExist }

// fetchFiles writes the files of the image to a subfolder of p.dir, and returns the subfolder's path.
func (p *puller) fetchFiles(ctx context.Context, target string) (files string, err error) {
	if err := p.checkRoom(target); err != nil {
		return "", err
	}
	files = filepath.Join(p.dir, "files")
	if err := os.MkdirAll(files, 0o755); err != nil {
		return "", err
	}
	for _, dir := range []string{p.dir, files} { // strays are deleted there, so it must be Pull's own
		if _, err := os.Readlink(dir); err == nil {
			return "", fmt.Errorf("%s is a link: remove it, and pull again", dir)
		}
	}
	if p.ordinary != nil {
		err = p.pullOrdinary(ctx, files)
	} else {
		err = p.pullLayers(ctx, files)
	}
	p.result.BytesReceived = p.received.Load()
	return files, err
}

// checkRoom returns an error if the disk has too little space for the rest of the image.
func (p *puller) checkRoom(target string) error {
	have, err := disk.BytesBelow(p.dir)
	if err != nil {
		return err
	}
	free, err := disk.Free(p.dir)
	if err != nil {
		return err
	}
	need := p.result.Size
	if p.ordinary != nil {
		need = 2 * p.ordinary.Size() // the layers, and the files that are unpacked from them
	}
	need -= have
	if need > free {
		return fmt.Errorf("%s needs %s more, and its disk has %s free: free space, or choose a directory on another disk",
			target, units.BytesSize(float64(need)), units.BytesSize(float64(free)))
	}
	return nil
}

// errDamaged means that bytes do not have the expected digest.
var errDamaged = errors.New("wrong bytes")

// layerError names the layer of an error. If wrong bytes have come from the registry, and none from an
// earlier Pull, it says how to repair the layer.
func (p *puller) layerError(layer digest.Digest, saved int64, err error) error {
	if repo, ok := p.from.(*registry.Repository); ok && saved == 0 && errors.Is(err, errDamaged) {
		err = fmt.Errorf("%w; if this repeats, the layer is damaged: %s", err, repo.RepairAdvice(layer))
	}
	return fmt.Errorf("layer %s: %w", layer, err)
}

// pullEach calls pull for the layers with these sizes, several at once. pull returns how many bytes
// it took from an earlier Pull. If the result is damaged, these bytes may be the reason: pullEach
// then calls forget, which deletes them, and calls pull again.
func (p *puller) pullEach(ctx context.Context, sizes []int64, pull func(ctx context.Context, i int) (saved int64, err error), forget func(i int) error) error {
	return p.queue.runAll(ctx, sizes, func(ctx context.Context, i int) error {
		for {
			if err := ctx.Err(); err != nil {
				return err // another call failed
			}
			saved, err := pull(ctx, i)
			if !errors.Is(err, errDamaged) {
				return err
			}
			if forgotten := forget(i); forgotten != nil || saved == 0 {
				return errors.Join(err, forgotten)
			}
			p.log.Info("what an earlier pull has left is damaged, and is received again", "error", err)
		}
	})
}

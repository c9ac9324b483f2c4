package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
	"github.com/shoal-project/shoal/internal/retry"
)

// destination is the repository to which a Pack or a Copy writes.
type destination struct {
	Registry
	uploader *upload.Uploader
	log      *slog.Logger
	warn     func(string)
	written  atomic.Int64 // bytes of documents that were sent

	mu      sync.Mutex
	held    map[digest.Digest]bool               // blobs of the image that the registry has got
	damaged map[digest.Digest]ocispec.Descriptor // what Exists has found damaged, until it was checked again
}

// newDestination returns a destination, which needs setUploads. If warn is nil, warnings are logged.
func newDestination(to Registry, log *slog.Logger, warn func(string)) *destination {
	target, streams := to.(upload.Target)
	if !streams {
		target = chunkTarget{to}
	}
	return &destination{
		Registry: to, uploader: upload.New(target, log), log: log, warn: warnOrLog(warn, log),
		held: map[digest.Digest]bool{}, damaged: map[digest.Digest]ocispec.Descriptor{},
	}
}

func warnOrLog(warn func(string), log *slog.Logger) func(string) {
	if warn == nil {
		return func(text string) { log.Warn(text) }
	}
	return warn
}

// warnOfSize warns if the registry is known to refuse the image's largest layer.
func (d *destination) warnOfSize(layer string, size int64) {
	host, _, _ := strings.Cut(d.Name(), "/")
	if text := registry.SizeWarning(host, layer, size); text != "" {
		d.warn(text)
	}
}

// imageParts says how to write an image.
type imageParts struct {
	tag   string
	count int
	// missingBytes returns how much will be sent at most. Only a registry that reserves space needs it.
	missingBytes func(ctx context.Context) (int64, error)
	// send makes sure that the registry has part i, and returns its blobs.
	send func(ctx context.Context, i int) ([]ocispec.Descriptor, error)
	// prepare may write untagged manifests while the parts are checked. It may be nil.
	prepare func(ctx context.Context) error
	// finish writes the other manifests and the tags.
	finish func(ctx context.Context) error
}

const (
	// renewEvery is how often blobs are renewed during a long transfer. Quay and zot keep a blob for
	// an hour unless a manifest lists it (Quay's config.py, PUSH_TEMP_TAG_EXPIRATION_SEC).
	renewEvery = 15 * time.Minute
	// maxRounds is how often a part is sent to a registry that keeps deleting it.
	maxRounds = 4
)

// writeImage writes an image. If the registry reserves space, an image that does not fit is refused first. After
// a failure, the reservation keeps what was sent for the next attempt.
func (d *destination) writeImage(ctx context.Context, parts imageParts) error {
	repo, ok := d.Registry.(*registry.Repository)
	if !ok || !repo.Reserves() {
		return d.sendParts(ctx, parts)
	}
	size, err := parts.missingBytes(ctx)
	if err != nil {
		return err
	}
	if err := repo.Reserve(ctx, parts.tag, size); err != nil {
		return err
	}
	if err := d.sendParts(ctx, parts); err != nil {
		return err
	}
	return repo.EndReservation(ctx, parts.tag)
}

// sendParts sends the parts of an image, and then its manifests. Parts that the registry has deleted
// in the meantime are sent again.
func (d *destination) sendParts(ctx context.Context, parts imageParts) error {
	ctx, stop := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer stop()
	renewing.Go(func() { d.renewBlobs(ctx) })

	blobs := make([][]ocispec.Descriptor, parts.count) // nil for a part that has to be sent
	for round := 1; ; round++ {
		err := d.sendMissing(ctx, parts, blobs)
		if err != nil {
			return err
		}
		if round == 1 {
			d.warnOfUnread()
		}
		var prepared error
		var preparing sync.WaitGroup
		if parts.prepare != nil {
			preparing.Go(func() { prepared = parts.prepare(ctx) })
		}
		err = d.findExpired(ctx, blobs)
		if preparing.Wait(); err == nil {
			if err = prepared; err == nil {
				err = parts.finish(ctx)
			}
			if err == nil {
				return d.checkRepairs(ctx)
			} else if registry.Classify(err) != registry.Missing {
				return err
			}
			err = cmp.Or(d.findExpired(ctx, blobs), err)
		}
		if !errors.Is(err, errExpired) || round == maxRounds {
			return err
		}
		d.log.Info("the registry has deleted layers before the image was complete: they are sent again")
	}
}

// sendMissing sends the parts whose blobs are nil, and sets them.
func (d *destination) sendMissing(ctx context.Context, parts imageParts, blobs [][]ocispec.Descriptor) error {
	return d.sendEach(ctx, func(yield func(sendJob, int) bool) {
		for i := range blobs {
			send := func(ctx context.Context) (err error) {
				blobs[i], err = parts.send(ctx, i)
				d.holdBlobs(blobs[i])
				return err
			}
			if blobs[i] == nil && !yield(send, len(blobs)-i) {
				return
			}
		}
	})
}

var errExpired = errors.New("the registry deletes layers before the image is complete: let its garbage collection wait longer")

// findExpired sets the parts to nil of which the registry lacks a blob, and then returns errExpired. A blob
// that is damaged although its part was sent is an error.
func (d *destination) findExpired(ctx context.Context, blobs [][]ocispec.Descriptor) error {
	var expired atomic.Bool
	err := concurrent.Times(ctx, len(blobs), 8, func(ctx context.Context, i int) error {
		for _, desc := range blobs[i] {
			if there, err := d.checkSent(ctx, desc); !there {
				blobs[i] = nil
				expired.Store(true)
				return err
			}
		}
		return nil
	})
	if err == nil && expired.Load() {
		return fmt.Errorf("%s: %w", d.Name(), errExpired)
	}
	return err
}

func (d *destination) holdBlobs(blobs []ocispec.Descriptor) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, desc := range blobs {
		d.held[desc.Digest] = true
	}
}

// renewBlobs mounts the finished blobs from their own repository until ctx ends. In Quay, that
// begins their hour again (endpoints/v2/blob.py, _try_to_mount_blob).
func (d *destination) renewBlobs(ctx context.Context) {
	mounter, ok := d.Registry.(interface {
		MountBlob(ctx context.Context, d digest.Digest, from string) (bool, error)
	})
	_, repository, _ := strings.Cut(d.Name(), "/")
	for ok && retry.Sleep(ctx, renewEvery) == nil {
		d.mu.Lock()
		held := maps.Clone(d.held)
		d.mu.Unlock()
		for blob := range held {
			if _, err := mounter.MountBlob(ctx, blob, repository); err != nil {
				d.log.Debug("a blob cannot be renewed", "digest", blob, "error", err)
				break
			}
		}
	}
}

// blobsOf returns the descriptors of a layer and of its hash layer.
func blobsOf(l model.Layer) []ocispec.Descriptor {
	return []ocispec.Descriptor{{MediaType: ocispec.MediaTypeImageLayer, Digest: l.Digest, Size: l.Size}, l.HashesDescriptor()}
}

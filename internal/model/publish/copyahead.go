package publish

import (
	"context"
	"errors"
	"iter"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
)

// CopyAhead copies layers of an image that is still being packed, as the sequence yields them. It writes no manifest and
// no tag, and ignores cfg.Tag. A later Copy with the same To, ToTag and StateDir sends only the rest.
//
// After a failure, the remaining layers are skipped. The errors are those of Copy.
func CopyAhead(ctx context.Context, cfg CopyConfig, layers iter.Seq[ocispec.Descriptor]) error {
	if cfg.From == nil || cfg.To == nil || cfg.ToTag == "" {
		return errors.New("copy: from, to and the tag of the copy are needed")
	}
	cfg.Progress = nil
	shared, err := newCopier(cfg)
	if err != nil {
		return err
	}
	err = shared.dest.sendEach(ctx, func(yield func(sendJob, int) bool) {
		for desc := range layers {
			c := *shared
			c.blobs, c.tallies = []ocispec.Descriptor{desc}, make([]tally, 1)
			if !yield(func(ctx context.Context) error { return c.copyBlob(ctx, 0) }, model.MaxLayers) { // any number may follow
				return
			}
		}
	})
	return errors.Join(err, shared.state.release(false))
}

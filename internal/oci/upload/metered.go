package upload

import (
	"context"
	"iter"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// meteredTarget tells a flowmeter.Meter for how long uploads wait for the registry. A blob
// that waits for its turn does not count, and body.Read leaves out the wait for the stream.
type meteredTarget struct {
	Target
	meter *flowmeter.Meter // may be nil
}

func (t meteredTarget) beginWriting() (end func()) {
	t.meter.Begin(flowmeter.Writing)
	return func() { t.meter.End(flowmeter.Writing) }
}

func (t meteredTarget) OpenUpload(ctx context.Context) (registry.Upload, error) {
	defer t.beginWriting()()
	return t.Target.OpenUpload(ctx)
}

func (t meteredTarget) SendPart(ctx context.Context, location string, p registry.Part) (registry.Upload, error) {
	defer t.beginWriting()()
	return t.Target.SendPart(ctx, location, p)
}

func (t meteredTarget) CommitUpload(ctx context.Context, location string, d digest.Digest, size int64) error {
	defer t.beginWriting()()
	return t.Target.CommitUpload(ctx, location, d, size)
}

// Attempts counts the pauses between attempts, such as those after a 429.
func (t meteredTarget) Attempts(ctx context.Context) iter.Seq[*retry.Attempt] {
	return func(yield func(*retry.Attempt) bool) {
		endPause := t.beginWriting()
		for attempt := range t.Target.Attempts(ctx) {
			endPause()
			if !yield(attempt) {
				return
			}
			endPause = t.beginWriting()
		}
		endPause()
	}
}

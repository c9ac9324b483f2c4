// Package layers lets package peer treat the layers of a model as one. Package transfer fetches each of them.
package layers

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/transfer"
)

// Set has the layers that one model has open. The zero value is empty. It is safe for concurrent use.
type Set struct {
	mu   sync.Mutex
	open []*transfer.Layer
}

// Add keeps a layer open until Close.
func (s *Set) Add(layer *transfer.Layer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = append(s.open, layer)
}

func (s *Set) all() []*transfer.Layer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.open)
}

// Close closes all layers, many at once. Each takes a second while the tracker does not answer.
func (s *Set) Close() {
	var group errgroup.Group
	group.SetLimit(32)
	for _, layer := range s.all() {
		group.Go(func() error { layer.Close(); return nil })
	}
	_ = group.Wait() // no function returns an error
	s.mu.Lock()
	s.open = nil
	s.mu.Unlock()
}

// RequestDigests starts to verify the sha256 of the layers that are open now. It does not wait.
func (s *Set) RequestDigests() {
	for _, layer := range s.all() {
		layer.Blob().RequestDigest()
	}
}

// Traffic is how many bytes of the layers were transferred.
type Traffic struct{ FromRegistry, FromPeers, Wasted, Sent int64 }

// Traffic returns the sums of all layers.
func (s *Set) Traffic() (sum Traffic) {
	for _, layer := range s.all() {
		moved := layer.Stats()
		sum.FromRegistry += moved.FromRegistry
		sum.FromPeers += moved.FromPeers
		sum.Wasted += moved.Wasted
		sum.Sent += moved.Sent
	}
	return sum
}

// PassTraffic lets a newly opened layer count what s has already transferred of it.
func (s *Set) PassTraffic(to *transfer.Layer) {
	for _, layer := range s.all() {
		to.CountSince(layer)
	}
}

// Bytes returns how many bytes of the layers the store holds, and their size.
func (s *Set) Bytes() (held, size int64) {
	for _, layer := range s.all() {
		held += layer.Blob().HeldBytes()
		size += layer.Blob().Size()
	}
	return held, size
}

// Running returns how many of the layers are neither complete nor have failed.
func (s *Set) Running() (n int) {
	for _, layer := range s.all() {
		if !layer.Blob().Complete() && layer.Err() == nil {
			n++
		}
	}
	return n
}

// Trouble returns the trouble of the first layer that has any.
func (s *Set) Trouble() error {
	for _, layer := range s.all() {
		if err := layer.Trouble(); err != nil {
			return err
		}
	}
	return nil
}

// RecheckPause is the pause before files are looked at again that keep changing.
const RecheckPause = 250 * time.Millisecond

// AwaitComplete returns when all layers are complete, and none of their files has changed since it was verified.
func (s *Set) AwaitComplete(ctx context.Context) error {
	for {
		if err := s.VerifyChanged(ctx); err != nil {
			return err
		}
		changed := false
		for _, layer := range s.all() {
			if err := layer.Wait(ctx); err != nil {
				return err
			}
			changed = changed || layer.Blob().ModifiedOnDisk()
		}
		if !changed {
			return nil
		}
		if err := retry.Sleep(ctx, RecheckPause); err != nil {
			return err
		}
	}
}

// VerifyChanged hashes the files that something else has changed. Wrong pieces are fetched again.
func (s *Set) VerifyChanged(ctx context.Context) error {
	for _, layer := range s.all() {
		if err := layer.VerifyChanged(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Baseline has the Damages of each layer at one moment.
type Baseline map[*transfer.Layer]int

// Baseline returns how often each layer was found damaged so far.
func (s *Set) Baseline() Baseline {
	b := Baseline{}
	for _, layer := range s.all() {
		b[layer] = layer.Damages()
	}
	return b
}

// Damage returns a *store.DamageError if a layer was found damaged since the baseline. It does so even if the
// layer was repaired meanwhile, because the model's folder may contain the old file. It returns another error
// if a layer fails.
func (b Baseline) Damage(img *image.Image) error {
	for layer := range b {
		if blob := layer.Blob(); blob.Err() != nil { // the disk has lost writes
			return blob.LastDamage()
		}
		if err := layer.Err(); err != nil {
			return err
		}
	}
	for layer, before := range b {
		if layer.Damages() != before {
			return img.DamageOf(layer.Blob())
		}
	}
	return nil
}

// limitInterval is how often Each checks whether the rate allows another layer.
const limitInterval = 250 * time.Millisecond

// Each calls fetch for all specs, until one call fails. At most limit calls run at once. The limit may change.
func Each(ctx context.Context, specs []store.Spec, limit func() int, fetch func(context.Context, store.Spec) error) error {
	group, ctx := errgroup.WithContext(ctx)
	ended, running := make(chan struct{}, len(specs)), 0
	for _, spec := range specs {
		for ctx.Err() == nil && running >= limit() {
			select {
			case <-ended:
				running--
			case <-time.After(limitInterval):
			}
		}
		if ctx.Err() != nil {
			return cmp.Or(group.Wait(), ctx.Err())
		}
		running++
		group.Go(func() error {
			defer func() { ended <- struct{}{} }()
			return fetch(ctx, spec)
		})
	}
	return group.Wait()
}

package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/peer/transfer"
)

// fetchModel resolves the model's reference, fetches the image, and keeps it available until ctx ends. It returns
// earlier only with an error.
func (t *task) fetchModel(ctx context.Context) error {
	repos, tag, err := t.peer.cfg.Registries.Open(t.model.Reference, t.model.login)
	if err != nil {
		return err
	}
	defer repos.Close()
	img, err := t.resolve(ctx, repos, tag)
	if err != nil {
		return fmt.Errorf("image %s: %w", t.model.Reference, err)
	}
	err = t.fetchImage(ctx, repos, img)
	if lost, ok := errors.AsType[*model.OrdinaryError](err); ok { // the registry has lost a hash layer
		if img, err = resolveAsOrdinary(ctx, repos, tag, lost); err == nil {
			err = t.fetchImage(ctx, repos, img)
		}
	}
	t.noteRefusal(err)
	return err
}

// fetchImage fetches the image, and keeps it available until ctx ends. It returns earlier only with an error.
func (t *task) fetchImage(ctx context.Context, repos transfer.Repositories, img *image.Image) error {
	t.vouched.Store(t.hasVoucher(img))
	if err := t.confirmSizes(ctx, repos, img); err != nil {
		return err
	}
	release, err := t.reserve(ctx, img)
	if err != nil {
		return err
	}
	defer release()
	t.setState(StateFetching, nil)
	if err := t.withdrawIfDamaged(ctx, img); err != nil {
		return err
	}
	defer t.closeLayers()
	if t.vouched.Load() {
		return t.keepVouched(ctx, repos, img)
	}
	if err := t.fetchAndConfirm(ctx, repos, img); err != nil {
		return err
	}
	return t.keepAvailable(ctx, img)
}

// fetchAndConfirm fetches all layers, and returns when the image's own repository has confirmed that it has them. The
// confirmation is saved: the node keeps the model across restarts, and while the registry is down. For an inline
// volume, the registry is asked each time, because its answer concerns only this Pod.
func (t *task) fetchAndConfirm(ctx context.Context, repos transfer.Repositories, img *image.Image) error {
	if img.Confirmed && t.model.login == nil {
		return t.fetchLayers(ctx, img)
	}
	var claimed []store.Spec
	both, bothCtx := errgroup.WithContext(ctx)
	both.Go(func() (err error) {
		claimed, err = t.confirmLayers(bothCtx, repos, img.Specs(), false)
		if err == nil && len(claimed) == 0 {
			t.saveConfirmed(bothCtx, img)
		}
		return err
	})
	both.Go(func() error { return t.fetchLayers(bothCtx, img) })
	if err := both.Wait(); err != nil || len(claimed) == 0 {
		return err
	}
	// The registry still has to prove that it has these layers, by sending them to the mirror. Usually the mirror has
	// already received most of them during the download above.
	if _, err := t.confirmLayers(ctx, repos, claimed, true); err != nil {
		return err
	}
	t.saveConfirmed(ctx, img)
	return nil
}

// layersInterval is how often fetchLayers checks whether the rate allows another layer.
const layersInterval = 250 * time.Millisecond

// fetchLayers fetches the layers into the store, several at once.
func (t *task) fetchLayers(ctx context.Context, img *image.Image) error {
	group, ctx := errgroup.WithContext(ctx)
	specs := img.Specs()
	ended, running := make(chan struct{}, len(specs)), 0
	for _, spec := range specs {
		for ctx.Err() == nil && running >= cmp.Or(t.peer.cfg.Layers, t.peer.cfg.Swarm.LayersAtOnce()) {
			select {
			case <-ended:
				running--
			case <-time.After(layersInterval):
			}
		}
		if ctx.Err() != nil {
			return cmp.Or(group.Wait(), ctx.Err())
		}
		running++
		group.Go(func() error {
			defer func() { ended <- struct{}{} }()
			if err := t.peer.awaitPriority(ctx, t); err != nil {
				return err
			}
			spec.Hashes = t.hashesWithoutMirror(ctx, spec)
			layer, err := t.peer.transfers.Open(ctx, transfer.Request{
				Spec: spec, Reference: t.model.Reference, Login: t.model.login, Awaited: t.isAwaited,
				Held: func() bool { return t.peer.isHeld(t) },
			})
			if err != nil {
				return err
			}
			t.mu.Lock()
			t.layers = append(t.layers, layer)
			t.mu.Unlock()
			t.noteEarlierDamage(img, layer.Blob())
			return layer.Wait(ctx)
		})
	}
	return group.Wait()
}

// isAwaited reports whether a Pod waits for the model.
func (t *task) isAwaited() bool {
	p := t.peer
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.volumes {
		if v.manifest == "" && p.taskOf(v) == t {
			return true
		}
	}
	return false
}

func (t *task) openLayers() []*transfer.Layer {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]*transfer.Layer(nil), t.layers...)
}

// closeLayers closes all layers, many at once. Each takes a second while the tracker does not answer.
func (t *task) closeLayers() {
	var group errgroup.Group
	group.SetLimit(32)
	for _, layer := range t.openLayers() {
		group.Go(func() error { layer.Close(); return nil })
	}
	_ = group.Wait() // no function returns an error
	t.mu.Lock()
	t.layers = nil
	t.mu.Unlock()
}

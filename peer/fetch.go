package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/model"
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
func (t *task) fetchImage(ctx context.Context, repos transfer.Repositories, img *image) error {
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
func (t *task) fetchAndConfirm(ctx context.Context, repos transfer.Repositories, img *image) error {
	if img.Confirmed && t.model.login == nil {
		return t.fetchLayers(ctx, img)
	}
	var claimed []store.Spec
	both, bothCtx := errgroup.WithContext(ctx)
	both.Go(func() (err error) {
		claimed, err = t.confirmLayers(bothCtx, repos, img.specs(), false)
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
func (t *task) fetchLayers(ctx context.Context, img *image) error {
	group, ctx := errgroup.WithContext(ctx)
	specs := img.specs()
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
			})
			if err != nil {
				return err
			}
			t.mu.Lock()
			t.layers = append(t.layers, layer)
			t.mu.Unlock()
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

// errDamaged means that a file of an available model has changed on the disk. The model's report shows the text.
var errDamaged = errors.New("pieces on disk are wrong")

// keepAvailable makes the model's files available, and repairs them when they are damaged. It returns when ctx ends, or
// with an error that a repair would not solve.
func (t *task) keepAvailable(ctx context.Context, img *image) error {
	for {
		// Both are read before the files are made available, so that damage found in the meantime is not missed.
		seen, withdrawals := t.countDamages(), t.peer.countWithdrawals(img.manifest())
		err := t.makeAvailable(ctx, img)
		if err == nil {
			err = t.awaitDamage(ctx, seen)
		}
		_, corrupt := errors.AsType[*store.CorruptError](err)
		if !corrupt && !errors.Is(err, errDamaged) {
			return err
		}
		if err := t.withdraw(img, withdrawals, err); err != nil {
			return err
		}
		if corrupt {
			return err // the layer contradicts its manifest: fetching it again would not help
		}
		t.setState(StateFetching, errDamaged)
		for _, layer := range t.openLayers() {
			if err := layer.Wait(ctx); err != nil {
				return err
			}
		}
	}
}

// makeAvailable makes the model's files visible in its folder.
func (t *task) makeAvailable(ctx context.Context, img *image) error {
	tree, err := img.makeAvailable(ctx, t.peer.cfg.Store, t.model.Name)
	if err != nil {
		return err
	}
	t.mu.Lock()
	t.readyAfter, t.tree = time.Since(t.started), tree
	t.mu.Unlock()
	t.hadModel.Store(t.model.login == nil)
	t.setState(StateReady, nil)
	t.peer.offersChanged()
	t.log.Info("the model is ready", "path", tree, "bytes", img.size(), "seconds", t.readyAfter.Seconds())
	return nil
}

// withdraw removes the model's folder. `why` is the reason, for the log and the error. Pods that have the model mounted
// keep their files. Even if this task never made the model available, the folder may exist from before the node's last
// restart.
//
// Several models can have the same image, and each of their tasks notices the damage. Only the first one withdraws the
// folder, which also removes the names of the other models. `withdrawals` is what countWithdrawals returned before the
// files were made available. If the count has changed, withdraw does nothing: another task has withdrawn the folder,
// and may have repaired it already.
func (t *task) withdraw(img *image, withdrawals int, why error) error {
	t.mu.Lock()
	t.tree = ""
	t.mu.Unlock()
	p := t.peer
	p.pinning.Lock()
	defer p.pinning.Unlock()
	if p.withdrawals[img.manifest()] != withdrawals {
		return nil
	}
	err := p.cfg.Store.MakeUnavailable(img.manifest())
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil {
		return errors.Join(err, why)
	}
	p.withdrawals[img.manifest()]++
	t.log.Error("the model is withdrawn, because its files are wrong", "error", why)
	return nil
}

// countWithdrawals returns how many times an image was withdrawn because its files were wrong.
func (p *Peer) countWithdrawals(manifest digest.Digest) int {
	p.pinning.Lock()
	defer p.pinning.Unlock()
	return p.withdrawals[manifest]
}

// countDamages returns how many times damage was found in the model's layers.
func (t *task) countDamages() (n int) {
	for _, layer := range t.openLayers() {
		n += layer.Damages()
	}
	return n
}

// awaitDamage returns errDamaged when countDamages no longer returns `seen`. It does so even if the layer was repaired
// meanwhile, because the model's folder may contain the old file. It returns another error if a layer fails or ctx
// ends.
func (t *task) awaitDamage(ctx context.Context, seen int) error {
	for {
		changed := t.peer.transfers.Changed()
		for _, layer := range t.openLayers() {
			if err := layer.Err(); err != nil {
				return err
			}
		}
		if t.countDamages() != seen {
			return errDamaged
		}
		select {
		case <-changed:
		case <-t.treeDamaged:
			return errDamaged
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

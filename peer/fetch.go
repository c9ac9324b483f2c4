package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/layers"
	"github.com/shoal-project/shoal/peer/internal/permission"
	"github.com/shoal-project/shoal/peer/transfer"
)

// fetchModel resolves the model's reference, fetches the image, and keeps it available until ctx ends. It returns
// earlier only with an error. It calls stop if the desired set names another version.
func (t *task) fetchModel(ctx context.Context, stop context.CancelCauseFunc) error {
	repos, tag, err := t.peer.cfg.Registries.Open(t.model.Reference, t.model.login)
	if err != nil {
		return err
	}
	defer repos.Close()
	wanted := t.version.wanted()
	tag = cmp.Or(wanted, tag)
	img, err := t.gate.Resolve(ctx, repos, tag)
	if err == nil && wanted != "" && img.Digest().String() != wanted {
		err = fmt.Errorf("no registry sends its version %s, and the node has only %s", wanted, img.Digest())
	}
	if err != nil {
		return fmt.Errorf("image %s: %w", t.model.Reference, err)
	}
	defer t.version.hold(img.Digest().String(), stop)()
	err = t.fetchSigned(ctx, repos, img)
	if lost, ok := errors.AsType[*model.OrdinaryError](err); ok { // the registry has lost a hash layer
		if img, err = permission.ResolveAsOrdinary(ctx, repos, tag, lost); err == nil {
			err = t.fetchSigned(ctx, repos, img)
		}
	}
	t.gate.NoteRefusal(err)
	return err
}

// fetchSigned is fetchImage under the task's signature rule.
func (t *task) fetchSigned(ctx context.Context, repos transfer.Repositories, img *image.Image) error {
	if t.model.rule.Enforced() {
		unchecked, err := t.checkSignature(ctx, repos, img)
		if err != nil {
			return err
		}
		return t.fetchImage(ctx, repos, img, unchecked)
	}
	if t.model.rule != nil {
		var warning sync.WaitGroup
		defer warning.Wait()
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		warning.Go(func() { t.warnUntilSigned(ctx, repos, img) })
	}
	return t.fetchImage(ctx, repos, img, nil)
}

// fetchImage fetches the image, and keeps it available until ctx ends. It returns earlier only with an error.
func (t *task) fetchImage(ctx context.Context, repos transfer.Repositories, img *image.Image, unchecked *permission.SignedFiles) error {
	if err := t.gate.Begin(ctx, repos, img); err != nil {
		return err
	}
	if err := t.relink(ctx, img); err != nil {
		return err
	}
	release, err := t.room.Reserve(ctx, t.claim, img)
	if err != nil {
		return err
	}
	defer release()
	t.setState(StateFetching, nil)
	if err := t.withdrawIfDamaged(ctx, img); err != nil {
		return err
	}
	defer t.layers.Close()
	if t.gate.IsVouched() {
		return t.keepVouched(ctx, repos, img, unchecked)
	}
	if err := t.gate.ConfirmDuring(ctx, repos, img, t.fetchLayers); err != nil {
		return err
	}
	return t.keepAvailable(ctx, img, unchecked)
}

// keepVouched fetches an image for which a neighbour has vouched, and keeps it available until ctx ends or a registry
// refuses it. Pods that have it mounted by then keep their files.
func (t *task) keepVouched(ctx context.Context, repos transfer.Repositories, img *image.Image, unchecked *permission.SignedFiles) error {
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error { return t.gate.AwaitConfirmation(ctx, repos) })
	both.Go(func() error {
		if err := t.fetchLayers(ctx, img, func(store.Spec) {}); err != nil {
			return err
		}
		return t.keepAvailable(ctx, img, unchecked)
	})
	return both.Wait()
}

// fetchLayers fetches the layers into the store, several at once.
func (t *task) fetchLayers(ctx context.Context, img *image.Image, fetched func(store.Spec)) error {
	return layers.Each(ctx, img.Specs(), t.peer.layersAtOnce, func(ctx context.Context, spec store.Spec) error {
		if err := t.peer.awaitPriority(ctx, t); err != nil {
			return err
		}
		spec.Hashes = t.gate.HashesWithoutMirror(ctx, spec)
		layer, err := t.transfers.Open(ctx, transfer.Request{
			Spec: spec, Reference: t.model.Reference, Login: t.model.login, Awaited: t.isAwaited,
			Held: func() bool { return t.peer.isHeld(t) },
		})
		if err != nil {
			return err
		}
		t.peer.unfinished.PassTraffic(t.model.Name, layer)
		t.layers.Add(layer)
		if t.imageVolume.State().Wanted { // after Add, so that wantImageVolume cannot miss the layer
			layer.Blob().RequestDigest()
		}
		t.noteEarlierDamage(img, layer.Blob())
		if err := layer.Wait(ctx); err != nil {
			return err
		}
		fetched(spec)
		return nil
	})
}

// wantImageVolume says whether Pods mount the model as an image volume. containerd names layers by their digests, so it
// gets them only when their sha256 is verified.
func (t *task) wantImageVolume(wanted bool) (changed bool) {
	changed = t.imageVolume.Want(wanted)
	if changed && wanted {
		t.layers.RequestDigests()
	}
	return changed
}

func (p *Peer) layersAtOnce() int { return cmp.Or(p.cfg.Layers, p.cfg.Swarm.LayersAtOnce()) }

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

// resolveEvery is how often a node looks up the tag of a model again. A mirror asks the registry about a tag
// at most every 30 seconds, even if many nodes ask (mirror.Config.TagTTL). With 5,000 nodes of ten models
// each, a mirror gets 80 requests a second.
const resolveEvery = 10 * time.Minute

// errTagMoved ends an attempt whose tag names another image now.
var errTagMoved = errors.New("the tag names another image now")

// followTag calls stop with errTagMoved when the model's tag names a different image from the one that the node has.
// Otherwise nodes that start before and after a tag is moved would have different files under one name. Pods that have
// the model mounted keep their files. A tag for which the desired set has a digest is not followed.
func (t *task) followTag(ctx context.Context, stop context.CancelCauseFunc) {
	if !t.gate.NeedsLookups() {
		return
	}
	for retry.SleepAbout(ctx, t.peer.cfg.ResolveEvery) {
		if t.version.wanted() == "" && t.availableAt() != "" && !t.gate.IsVouched() && t.gate.HasMoved(ctx, t.currentImage()) {
			stop(errTagMoved)
			return
		}
	}
}

// tableRoom returns the maximum size of the task's file table beside those of all other tasks.
func (t *task) tableRoom() int64 {
	var sum int64
	for _, other := range t.peer.allTasks() {
		if img := other.currentImage(); other != t && img != nil && img.Model != nil {
			sum += img.Model.Table.Size
		}
	}
	return image.TableRoom(sum)
}

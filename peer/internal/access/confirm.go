package access

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/pullapi/mirrorclient"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/peer/transfer"
)

// confirmAtOnce is the number of layers that a node confirms concurrently. A mirror that has the layer answers in a
// millisecond. All nodes ask at the same time, so a higher number would only open more connections to the mirror.
const confirmAtOnce = 2

// proveAtOnce replaces it while a registry has to send the layers. One CPU of the mirror hashes a layer at about 1.5 GB/s,
// so six layers allow 9 GB/s. A mirror with a full disk passes on only eight at a time, and other models need some.
const proveAtOnce = 6

// ErrClaimed means that a registry only claims to have a layer, and has not sent all of it to a mirror.
var ErrClaimed = errors.New("the registry has not sent all of it yet")

// ConfirmDuring calls fetch, and returns when the image's own repository has confirmed all layers. The
// confirmation is saved: the node keeps the model across restarts, and while the registry is down. For an inline
// volume, the registry is asked each time, because its answer concerns only this Pod.
func (g *Gate) ConfirmDuring(
	ctx context.Context, repos transfer.Repositories, img *image.Image,
	fetch func(context.Context, *image.Image) error,
) error {
	if img.Confirmed && g.cfg.Login == nil {
		return fetch(ctx, img)
	}
	var claimed []store.Spec
	both, bothCtx := errgroup.WithContext(ctx)
	both.Go(func() (err error) {
		claimed, err = g.confirmLayers(bothCtx, repos, img.Specs(), false)
		if err == nil && len(claimed) == 0 {
			g.saveConfirmed(bothCtx, img)
		}
		return err
	})
	both.Go(func() error { return fetch(bothCtx, img) })
	if err := both.Wait(); err != nil || len(claimed) == 0 {
		return err
	}
	// The registry still has to prove that it has these layers, by sending them to the mirror. Usually the mirror has
	// already received most of them during the download above.
	if _, err := g.confirmLayers(ctx, repos, claimed, true); err != nil {
		return err
	}
	g.saveConfirmed(ctx, img)
	return nil
}

// confirmLayers asks the image's own repository whether it has the layers. It returns those that the registry only
// claims to have.
//
// A manifest proves nothing: anybody can push one that lists the layers of a private image, and the node may have these
// layers on its disk, or get them from other peers.
//
// If `read` is true, the mirror reads the claimed layers, and confirmLayers waits until all are confirmed.
func (g *Gate) confirmLayers(ctx context.Context, repos transfer.Repositories, layers []store.Spec, read bool) (claimed []store.Spec, err error) {
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(confirmAtOnce)
	if read {
		group.SetLimit(proveAtOnce)
	}
	for _, spec := range layers {
		group.Go(func() error {
			ok, err := g.confirmLayer(ctx, repos, spec, read)
			if !ok {
				mu.Lock()
				claimed = append(claimed, spec)
				mu.Unlock()
			}
			return err
		})
	}
	err = group.Wait()
	return claimed, err
}

// trustedSize is how large an image may claim to be without proof. The hash layers of an image of this size take 32 MiB
// of memory.
const trustedSize = 512 << 30

// confirmSizes compares the sizes of the layers in the manifest with those in the registry. It does so only if other
// models would have to make room for the image, or if the image is larger than trustedSize.
func (g *Gate) confirmSizes(ctx context.Context, repos transfer.Repositories, img *image.Image) error {
	room, err := g.cfg.Store.FreeSpace()
	if err != nil || img.Confirmed || g.vouched.Load() || img.Size() <= min(room, trustedSize) {
		return err
	}
	_, err = g.confirmLayers(ctx, repos, img.Specs(), false)
	return err
}

// confirmLayer asks whether the repository has a layer, and retries until a registry answers. Usually the layer is
// being fetched at the same time. The error is ErrVouched if a neighbour vouches for the image meanwhile.
func (g *Gate) confirmLayer(ctx context.Context, repos transfer.Repositories, spec store.Spec, read bool) (bool, error) {
	defer g.setUnconfirmed(nil)
	repos = g.cfg.Registries.RankFor(repos, spec.Digest)
	for attempt := range g.cfg.Retry.Attempts(ctx) {
		state, err := transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (mirrorclient.BlobState, error) {
			return mirrorclient.ConfirmBlob(ctx, r, spec.Digest, read)
		})
		switch {
		case err == nil && state.Size != spec.Size:
			return false, fmt.Errorf("layer %s: the manifest says that it has %d bytes, and its registry has %d; "+
				"if the layer is damaged, %s", spec.Digest, spec.Size, state.Size, registry.RepairAdvice(spec.Digest))
		case err == nil && (state.Confirmed || !read):
			return state.Confirmed, nil
		case err == nil: // the mirror is reading the layer, and has held the request for a while
			attempt.Progressed()
			err = ErrClaimed
		case ctx.Err() != nil:
			return false, ctx.Err()
		case !registry.Unavailable(err):
			return false, fmt.Errorf("layer %s: the image's registry does not give it: %w", spec.Digest, err)
		case !g.vouched.Load() && g.mayBeVouched() && g.askForVoucher(ctx) != nil:
			return false, ErrVouched
		}
		mirrorclient.RetrySoonIfAway(attempt, err)
		g.setUnconfirmed(fmt.Errorf("it is not known yet whether the image's registry has layer %s: %w", spec.Digest, err))
	}
	return false, ctx.Err()
}

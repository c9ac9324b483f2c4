package permission

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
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

// Fetch fetches the layers of an image. It calls fetched once for each layer that is complete.
type Fetch func(ctx context.Context, img *image.Image, fetched func(store.Spec)) error

// ConfirmDuring calls fetch, and returns when the image's own repository has confirmed all layers. The
// confirmation is saved: the node keeps the model across restarts, and while the registry is down. For an inline
// volume, the registry is asked each time, because its answer concerns only this Pod.
func (g *Gate) ConfirmDuring(ctx context.Context, repos transfer.Repositories, img *image.Image, fetch Fetch) error {
	if img.Confirmed && g.cfg.Login == nil {
		return fetch(ctx, img, func(store.Spec) {})
	}
	specs := img.Specs()
	fetched := make(chan store.Key, len(specs))
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error {
		defer close(fetched)
		return fetch(ctx, img, func(spec store.Spec) { fetched <- spec.Key() })
	})
	both.Go(func() error {
		claimed, err := g.confirmLayers(ctx, repos, slices.Values(specs), false)
		if err != nil {
			return err
		}
		// The registry has to prove that it has these layers, by sending them to the mirror. The download usually does that.
		// The proof is collected at once, because a mirror that loses its disk would have to read the layer again.
		if _, err := g.confirmLayers(ctx, repos, onceFetched(claimed, fetched), true); err != nil {
			return err
		}
		g.saveConfirmed(ctx, img)
		return nil
	})
	return both.Wait()
}

// onceFetched yields all layers: each when its key arrives, and the rest when fetched is closed.
func onceFetched(layers []store.Spec, fetched <-chan store.Key) iter.Seq[store.Spec] {
	return func(yield func(store.Spec) bool) {
		for len(layers) > 0 {
			i := 0
			if key, open := <-fetched; open {
				i = slices.IndexFunc(layers, func(l store.Spec) bool { return l.Key() == key })
			}
			if i < 0 {
				continue
			}
			if !yield(layers[i]) {
				return
			}
			layers = slices.Delete(layers, i, i+1)
		}
	}
}

// confirmLayers asks the image's own repository whether it has the layers. It returns those that the registry only
// claims to have.
//
// A manifest proves nothing: anybody can push one that lists the layers of a private image, and the node may have these
// layers on its disk, or get them from other peers.
//
// If `read` is true, the mirror reads the claimed layers, and confirmLayers waits until all are confirmed.
func (g *Gate) confirmLayers(ctx context.Context, repos transfer.Repositories, layers iter.Seq[store.Spec], read bool) (claimed []store.Spec, err error) {
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(confirmAtOnce)
	if read {
		group.SetLimit(proveAtOnce)
	}
	for spec := range layers {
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
	_, err = g.confirmLayers(ctx, repos, slices.Values(img.Specs()), false)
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

package engineimages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/containerd/pullthrough"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/transfer"
)

// Access is what a registry wants from those who pull an image.
type Access int

// The values of Access.
const (
	Unknown Access = iota // no mirror reads the registry, or it wants a password
	Public
	ByToken
)

// Found is what the mirrors say about an image.
type Found struct {
	Reference string
	Access    Access
	// Digest and Layers are those for this node's platform. Err is why the node cannot read them.
	Digest digest.Digest
	Layers []store.Spec
	Err    error

	shared []digest.Digest // layers that were left out, because containerd has them
}

func (f Found) size() (sum int64) {
	for _, l := range f.Layers {
		sum += l.Size
	}
	return sum
}

// Mirrors implements Source with the node's own rights.
type Mirrors struct {
	Registries *transfer.Registries
	Transfers  *transfer.Manager
	Pulled     *pullthrough.Server
}

const (
	// findTimeout is a little longer than a mirror waits for its registry.
	findTimeout = 15 * time.Second
	// layersAtOnce is the same as in containerd.
	layersAtOnce = 3
	// patience is how long a layer may have errors and no progress. Without errors, it gets five times as long.
	patience = time.Minute
)

// Find looks an image up.
func (m Mirrors) Find(ctx context.Context, reference string) Found {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	found := Found{Reference: reference}
	repos, tag, err := m.Registries.Open(reference, nil)
	if found.Err = err; err != nil {
		return found
	}
	defer repos.Close()
	img, err := transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (*ordinary.Image, error) {
		return ordinary.Resolve(ctx, r, tag)
	})
	if found.Err = err; err == nil {
		found.Digest, found.Layers = img.Manifest.Digest, (&image.Image{Ordinary: img}).Specs()
	}
	ref, _ := orasregistry.ParseReference(reference) // Open has checked it
	_, public, err := m.Pulled.ClientManifest(ctx, ref.Registry, ref.Repository, tag, "")
	switch _, challenged := errors.AsType[*mirrorclient.ChallengeError](err); {
	case public:
		found.Access = Public
	case challenged:
		found.Access = ByToken
	case !registry.Refused(err):
		found.Err = cmp.Or(found.Err, err)
	}
	return found
}

// Fill returns when the store has all layers of an image. The caller closes them.
func (m Mirrors) Fill(ctx context.Context, found Found, awaited func() bool) (Held, error) {
	held := make(Held, len(found.Layers))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(layersAtOnce)
	for i, spec := range found.Layers {
		group.Go(func() (err error) {
			request := transfer.Request{Spec: spec, Reference: found.Reference, Awaited: awaited}
			if held[i], err = m.Transfers.Open(ctx, request); err != nil {
				return err
			}
			return awaitLayer(ctx, held[i])
		})
	}
	if err := group.Wait(); err != nil {
		held.Close()
		return nil, fmt.Errorf("fetch its layers: %w", err)
	}
	return held, nil
}

// awaitLayer gives a stuck layer up. Its transfer would try for ever, and keep the slot.
func awaitLayer(ctx context.Context, layer *transfer.Layer) error {
	for progressed := time.Now(); time.Since(progressed) < 5*patience; {
		news := layer.Blob().Changed()
		round, cancel := context.WithTimeout(ctx, patience)
		err := layer.Wait(round)
		late := round.Err() != nil && ctx.Err() == nil
		cancel()
		if !late {
			return err
		}
		select {
		case <-news:
			progressed = time.Now()
		default:
			if err := layer.Trouble(); err != nil {
				return err
			}
		}
	}
	return errors.New("nothing has arrived for minutes: read the logs of the peer and the mirror")
}

// Held are open layers. The store does not remove them, and other nodes can fetch them.
type Held []*transfer.Layer

// Complete reports whether all layers still count as verified.
func (h Held) Complete() bool {
	return !slices.ContainsFunc(h, func(l *transfer.Layer) bool { return !l.Blob().Verified() })
}

// Close lets the store remove the layers.
func (h Held) Close() {
	for _, l := range h {
		if l != nil {
			l.Close()
		}
	}
}

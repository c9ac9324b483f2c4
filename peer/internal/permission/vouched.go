package permission

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/internal/vouch"
	"github.com/shoal-project/shoal/peer/transfer"
)

// This file is the side of a node that needs a model while no mirror answers. It takes the word of a neighbour, and asks
// the mirror as soon as there is one. vouch.Offers is the side of the neighbour.

// ErrVouched ends an attempt that waits for a registry's confirmation. The next attempt does not need it.
var ErrVouched = errors.New("a neighbour vouches for the image")

// recordVerdict records the last word on the image. img is nil for a refusal. Its metadata moves to the disk.
func (g *Gate) recordVerdict(word state.Verdict, img *image.Image) {
	next := state.Voucher{ImageVerdict: state.ImageVerdict{Reference: g.cfg.Reference, Verdict: word}}
	if img != nil {
		next.Manifest, next.Metadata, img.Metadata = img.Manifest(), img.Metadata, nil
	}
	if g.pinnedDigest() == "" {
		return
	}
	var err error
	// Without metadata, there is nothing to hand on, but an earlier refusal has ended. A draft has none, and
	// needs its verdict for the controller.
	if img != nil && next.Metadata == nil && !draft.Is(g.cfg.Reference) {
		err = g.cfg.Verdicts.ForgetRefusal(g.cfg.Reference)
	} else {
		err = g.cfg.Verdicts.Record(next)
	}
	if err != nil {
		g.cfg.Log.Warn("cannot save the registry's answer: neighbours cannot get the model while no mirror answers", "error", err)
	}
	g.cfg.VerdictChanged()
}

// NoteRefusal records a refusal if err is one. It counts until a registry has confirmed the image again.
func (g *Gate) NoteRefusal(err error) {
	if registry.Refused(err) {
		g.recordVerdict(state.Refused, nil)
	}
}

func (g *Gate) wasRefused() bool {
	return g.cfg.Verdicts.On(g.cfg.Reference).Verdict == state.Refused
}

// hasVoucher reports whether a neighbour has vouched for img, and no registry has answered since.
func (g *Gate) hasVoucher(img *image.Image) bool {
	last := g.cfg.Verdicts.On(g.cfg.Reference)
	return g.cfg.Login == nil && img.Model != nil && !img.Confirmed &&
		last.Verdict == state.Vouched && last.Manifest == img.Manifest()
}

// mayBeVouched reports whether a voucher would help an attempt that waits for a confirmation. It would not if the node
// fetches the image as an ordinary one: the next attempt would wait again.
func (g *Gate) mayBeVouched() bool {
	saved, err := g.cfg.Saved.Image(g.cfg.Reference)
	return err == nil && saved.Model != nil && g.cfg.Verdicts.On(g.cfg.Reference).Verdict != state.Vouched
}

// askForVoucher returns the image if a neighbour vouches for it, and nil otherwise. It is called while no registry
// answers.
func (g *Gate) askForVoucher(ctx context.Context) *image.Image {
	if g.wasRefused() {
		return nil
	}
	img, err := g.asker.Image(ctx, g.cfg.TableRoom())
	if err != nil {
		if !errors.Is(err, vouch.ErrNoNeighbour) && ctx.Err() == nil {
			g.cfg.Log.Warn("neither a registry nor a neighbour gives the image", "error", err)
		}
		return nil
	}
	g.cfg.Log.Warn("no registry answers: a neighbour vouches for the image", "digest", img.Manifest())
	g.saveImage(img)
	g.recordVerdict(state.Vouched, img)
	return img
}

// AwaitConfirmation asks for the image and its layers until a registry confirms or refuses them.
func (g *Gate) AwaitConfirmation(ctx context.Context, repos transfer.Repositories) error {
	for attempt := range g.cfg.Retry.Attempts(ctx) {
		img, err := g.readImage(ctx, repos, g.pinnedDigest().String())
		if err == nil {
			_, err = g.confirmLayers(ctx, repos, slices.Values(img.Specs()), true)
		}
		switch {
		case err == nil:
			g.cfg.Log.Info("the registry confirms the image for which a neighbour has vouched")
			g.saveConfirmed(ctx, img)
			g.vouched.Store(false)
			return nil
		case registry.Refused(err):
			return fmt.Errorf("image %s: %w", g.cfg.Reference, err)
		}
		mirrorclient.RetrySoonIfAway(attempt, err)
	}
	return ctx.Err()
}

// HashesWithoutMirror returns the hash layer of a layer from a neighbour. It returns nil if the usual sources should be
// asked: a registry has answered, the store has the layer, or no neighbour sends it.
func (g *Gate) HashesWithoutMirror(ctx context.Context, spec store.Spec) model.HashLayer {
	if spec.Layer == nil || !g.unanswered.Load() && !g.vouched.Load() {
		return nil
	}
	if blob, err := g.cfg.Store.OpenBlob(ctx, spec.Key()); err == nil && blob.Close() == nil {
		return nil
	}
	hashes, err := g.asker.Hashes(ctx, *spec.Layer)
	if err != nil {
		g.cfg.Log.Debug("no neighbour sends the piece hashes of a layer", "digest", spec.Digest, "error", err)
	}
	return hashes
}

// AskForSignatures calls accept with the signatures that neighbours have for the image, until it returns nil.
func (g *Gate) AskForSignatures(ctx context.Context, accept func(signature.Evidence) error) error {
	return g.asker.Signatures(ctx, accept)
}

// completeVerdict makes sure that a confirmed model image has its verdict. It reads the metadata again, which an image
// from the disk does not have.
func (g *Gate) completeVerdict(ctx context.Context, img *image.Image) {
	if g.pinnedDigest() == "" || img.Model == nil || g.cfg.Verdicts.On(g.cfg.Reference).Verdict == state.Confirmed {
		return
	}
	repos, tag, err := g.cfg.Registries.Open(g.cfg.Reference, nil)
	if err != nil {
		return
	}
	defer repos.Close()
	if img, err := g.readImage(ctx, repos, tag); err == nil { // otherwise HasMoved tries again
		g.recordVerdict(state.Confirmed, img)
	}
}

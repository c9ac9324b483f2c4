package peer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/pullapi/mirrorclient"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/internal/vouch"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/peer/transfer"
)

// This file is the side of a node that needs a model while no mirror answers. It takes the word of a neighbour, and asks
// the mirror as soon as there is one. vouch.Offers is the side of the neighbour.

// errVouched ends an attempt that waits for a registry's confirmation. The next attempt does not need it.
var errVouched = errors.New("a neighbour vouches for the image")

// pinnedDigest returns the digest in the reference of a model of the cluster. It returns "" if neighbours cannot vouch
// for the image: only a registry knows what a tag names, and what a Pod's own login may read.
func (t *task) pinnedDigest() digest.Digest {
	if t.model.login != nil {
		return ""
	}
	_, d, _ := strings.Cut(t.model.Reference, "@")
	return digest.Digest(d)
}

// recordVerdict records the last word on the task's image. img is nil for a refusal. Its metadata moves to the disk.
func (t *task) recordVerdict(word state.Verdict, img *image.Image) {
	next := state.Voucher{ImageVerdict: state.ImageVerdict{Reference: t.model.Reference, Verdict: word}}
	if img != nil {
		next.Manifest, next.Metadata, img.Metadata = img.Manifest(), img.Metadata, nil
	}
	if t.pinnedDigest() == "" {
		return
	}
	var err error
	if img != nil && next.Metadata == nil { // there is nothing to hand on, but an earlier refusal has ended
		err = t.peer.verdicts.ForgetRefusal(t.model.Reference)
	} else {
		err = t.peer.verdicts.Record(next)
	}
	if err != nil {
		t.log.Warn("cannot save the registry's answer: neighbours cannot get the model while no mirror answers", "error", err)
	}
	t.peer.offersChanged()
}

// noteRefusal records a refusal if err is one. It counts until a registry has confirmed the image again.
func (t *task) noteRefusal(err error) {
	if registry.Refused(err) {
		t.recordVerdict(state.Refused, nil)
	}
}

func (t *task) wasRefused() bool {
	return t.peer.verdicts.On(t.model.Reference).Verdict == state.Refused
}

// hasVoucher reports whether a neighbour has vouched for img, and no registry has answered since.
func (t *task) hasVoucher(img *image.Image) bool {
	last := t.peer.verdicts.On(t.model.Reference)
	return t.model.login == nil && img.Model != nil && !img.Confirmed &&
		last.Verdict == state.Vouched && last.Manifest == img.Manifest()
}

// mayBeVouched reports whether a voucher would help an attempt that waits for a confirmation. It would not if the node
// fetches the image as an ordinary one: the next attempt would wait again.
func (t *task) mayBeVouched() bool {
	saved, err := t.peer.saved.Image(t.model.Reference)
	return err == nil && saved.Model != nil && t.peer.verdicts.On(t.model.Reference).Verdict != state.Vouched
}

// askForVoucher returns the image if a neighbour vouches for it, and nil otherwise. It is called while no registry
// answers.
func (t *task) askForVoucher(ctx context.Context) *image.Image {
	if t.wasRefused() {
		return nil
	}
	img, err := t.asker.Image(ctx, image.TableRoom(t.otherTables()))
	if err != nil {
		if !errors.Is(err, vouch.ErrNoNeighbour) && ctx.Err() == nil {
			t.log.Warn("neither a registry nor a neighbour gives the image", "error", err)
		}
		return nil
	}
	t.log.Warn("no registry answers: a neighbour vouches for the image", "digest", img.Manifest())
	t.saveImage(img)
	t.recordVerdict(state.Vouched, img)
	return img
}

// keepVouched fetches an image for which a neighbour has vouched, and keeps it available until ctx ends or a registry
// refuses it. Pods that have it mounted by then keep their files.
func (t *task) keepVouched(ctx context.Context, repos transfer.Repositories, img *image.Image) error {
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error { return t.awaitConfirmation(ctx, repos) })
	both.Go(func() error {
		if err := t.fetchLayers(ctx, img); err != nil {
			return err
		}
		return t.keepAvailable(ctx, img)
	})
	return both.Wait()
}

// awaitConfirmation asks for the image and its layers until a registry confirms or refuses them.
func (t *task) awaitConfirmation(ctx context.Context, repos transfer.Repositories) error {
	for attempt := range retryPolicy.Attempts(ctx) {
		img, err := t.readImage(ctx, repos, t.pinnedDigest().String())
		if err == nil {
			_, err = t.confirmLayers(ctx, repos, img.Specs(), true)
		}
		switch {
		case err == nil:
			t.log.Info("the registry confirms the image for which a neighbour has vouched")
			t.saveConfirmed(ctx, img)
			t.vouched.Store(false)
			return nil
		case registry.Refused(err):
			return fmt.Errorf("image %s: %w", t.model.Reference, err)
		}
		mirrorclient.RetrySoonIfAway(attempt, err)
	}
	return ctx.Err()
}

// hashesWithoutMirror returns the hash layer of a layer from a neighbour. It returns nil if the usual sources should be
// asked: a registry has answered, the store has the layer, or no neighbour sends it.
func (t *task) hashesWithoutMirror(ctx context.Context, spec store.Spec) model.HashLayer {
	if spec.Layer == nil || !t.unanswered.Load() && !t.vouched.Load() {
		return nil
	}
	if blob, err := t.peer.cfg.Store.OpenBlob(ctx, spec.Key()); err == nil && blob.Close() == nil {
		return nil
	}
	hashes, err := t.asker.Hashes(ctx, *spec.Layer)
	if err != nil {
		t.log.Debug("no neighbour sends the piece hashes of a layer", "digest", spec.Digest, "error", err)
	}
	return hashes
}

// followVerdict updates the verdict on an available image after the registries were asked for its digest. err is their
// answer. The node keeps the model after a refusal, but stops vouching for it.
func (t *task) followVerdict(ctx context.Context, err error) {
	t.noteRefusal(err)
	if err == nil {
		t.completeVerdict(ctx, t.currentImage())
	}
}

// completeVerdict makes sure that a confirmed model image has its verdict. It reads the metadata again, which an image
// from the disk does not have.
func (t *task) completeVerdict(ctx context.Context, img *image.Image) {
	if t.pinnedDigest() == "" || img.Model == nil || t.peer.verdicts.On(t.model.Reference).Verdict == state.Confirmed {
		return
	}
	repos, tag, err := t.peer.cfg.Registries.Open(t.model.Reference, nil)
	if err != nil {
		return
	}
	defer repos.Close()
	if img, err := t.readImage(ctx, repos, tag); err == nil { // otherwise followTag tries again
		t.recordVerdict(state.Confirmed, img)
	}
}

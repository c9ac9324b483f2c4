package peer

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/transfer"
)

// resolveEvery is how often a node looks up the tag of a model again. A mirror asks the registry about
// a tag at most every 30 seconds, even if many nodes ask (mirror.Config.TagTTL). With 5,000 nodes of ten models each, a mirror gets 80 requests a second.
const resolveEvery = 10 * time.Minute

// errTagMoved ends an attempt whose tag names another image now.
var errTagMoved = errors.New("the tag names another image now")

// resolve returns the image that the model's reference names.
//
// While no registry answers, resolve returns the saved image, or one for which a neighbour vouches. It also returns the
// saved image if the registry now refuses an image that the node has. A running node keeps its model after a refusal
// (see followTag), so a restarted node must keep it too. For an inline volume, nothing is saved, because the answer
// concerns only its Pod.
func (t *task) resolve(ctx context.Context, repos transfer.Repositories, tag string) (*image.Image, error) {
	img, err := t.readImage(ctx, repos, tag)
	if t.model.login != nil || ctx.Err() != nil {
		return img, err
	}
	t.noteRefusal(err)
	t.unanswered.Store(registry.Unavailable(err))
	saved, notSaved := t.peer.saved.Image(t.model.Reference)
	if registry.Unavailable(err) && (notSaved != nil || !saved.Confirmed && !t.hasVoucher(saved)) {
		if img := t.askForVoucher(ctx); img != nil {
			return img, nil
		}
	}
	switch {
	case err == nil:
		img.Confirmed = notSaved == nil && saved.Confirmed && saved.Manifest() == img.Manifest()
		t.saveImage(img)
		if img.Confirmed {
			t.recordVerdict(state.Confirmed, img)
		}
		return img, nil
	case notSaved != nil:
		return nil, err
	case registry.Unavailable(err) && t.wasRefused() && !t.hadModel.Load():
		return nil, err // the last answer counts
	case registry.Unavailable(err):
		t.log.Warn("no registry answers: the node uses the image that the reference named before", "digest", saved.Manifest(), "error", err)
		return saved, nil
	case !registry.Refused(err) || !saved.Confirmed:
		return nil, err
	case t.hadModel.Load():
		t.log.Warn("the registry refuses the image now: the node keeps what it has", "digest", saved.Manifest(), "error", err)
		return saved, nil
	}
	saved.Confirmed = false // otherwise the next restart would keep the image
	t.saveImage(saved)
	return nil, err
}

// readImage reads an image from the first repository that answers. A model image keeps its metadata.
func (t *task) readImage(ctx context.Context, repos transfer.Repositories, tag string) (*image.Image, error) {
	room := image.TableRoom(t.otherTables())
	return transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (*image.Image, error) {
		img, err := image.Read(ctx, r, tag, room)
		if err == nil && t.pinnedDigest() == "" {
			img.Metadata = nil // no neighbour can ask for it
		}
		return img, err
	})
}

// resolveAsOrdinary resolves an image as an ordinary one, although Shoal has packed it as a model image. `why` is the
// reason.
func resolveAsOrdinary(ctx context.Context, repos transfer.Repositories, tag string, why *model.OrdinaryError) (*image.Image, error) {
	return transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (*image.Image, error) {
		return image.ResolveOrdinary(ctx, r, tag, why)
	})
}

// saveImage saves which image the reference names, for use after a restart.
func (t *task) saveImage(img *image.Image) {
	if err := t.peer.saved.SaveImage(t.model.Reference, img); err != nil {
		t.log.Warn("cannot save for a restart which image the reference names", "error", err)
	}
}

// saveConfirmed records that the image's repository has all of its layers.
func (t *task) saveConfirmed(ctx context.Context, img *image.Image) {
	if t.model.login == nil {
		img.Confirmed = true
		t.saveImage(img)
		t.recordVerdict(state.Confirmed, img)
		t.completeVerdict(ctx, img)
	}
}

// followTag calls stop with errTagMoved when the model's tag names a different image from the one that the node has.
// Otherwise nodes that start before and after a tag is moved would have different files under one name. Pods that have
// the model mounted keep their files.
//
// A digest cannot move. It is looked up only if neighbours may ask for the model, so that they get a recent verdict.
func (t *task) followTag(ctx context.Context, stop context.CancelCauseFunc) {
	if t.model.login != nil || t.pinnedDigest() != "" && t.peer.cfg.Neighbours.Find == nil {
		return
	}
	for retry.SleepAbout(ctx, t.peer.cfg.ResolveEvery) {
		if t.availableAt() == "" || t.vouched.Load() {
			continue
		}
		before := t.currentImage().Digest()
		now, err := t.lookUpTag(ctx, before)
		if t.pinnedDigest() != "" {
			t.followVerdict(ctx, err)
		} else if err == nil && now != before {
			t.log.Info("the tag names another image now, which is fetched", "digest", now, "before", before)
			stop(errTagMoved)
			return
		}
	}
}

func (t *task) lookUpTag(ctx context.Context, known digest.Digest) (digest.Digest, error) {
	repos, tag, err := t.peer.cfg.Registries.Open(t.model.Reference, nil)
	if err != nil {
		return "", err
	}
	defer repos.Close()
	return transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (digest.Digest, error) {
		return r.CurrentDigest(ctx, tag, known)
	})
}

// otherTables returns the size of the file tables of all other tasks in bytes.
func (t *task) otherTables() (sum int64) {
	for _, other := range t.peer.allTasks() {
		if img := other.currentImage(); other != t && img != nil && img.Model != nil {
			sum += img.Model.Table.Size
		}
	}
	return sum
}

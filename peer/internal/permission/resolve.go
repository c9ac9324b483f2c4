package permission

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/transfer"
)

// Resolve returns the image that the reference names, if the node may have it. The image is from a registry, from a
// neighbour, or from the disk: see decide.
func (g *Gate) Resolve(ctx context.Context, repos transfer.Repositories, tag string) (*image.Image, error) {
	img, err := g.readImage(ctx, repos, tag)
	if ctx.Err() != nil {
		return img, err
	}
	f := facts{answer: answerOf(err), inline: g.cfg.Login != nil}
	var saved *image.Image
	if !f.inline {
		g.NoteRefusal(err)
		g.unanswered.Store(f.answer == silent)
		saved, f.saved = g.savedImage()
		f.wasRefused, f.hadModel = g.wasRefused(), g.HadModel()
	}
	if decide(f) == askNeighbour {
		if img := g.askForVoucher(ctx); img != nil {
			return img, nil
		}
		f.asked, f.wasRefused, f.hadModel = true, g.wasRefused(), g.HadModel() // asking can take seconds
	}
	switch decide(f) {
	case useAnswer:
		if !f.inline {
			g.saveAnswer(img, f.saved == confirmed && saved.Manifest() == img.Manifest())
		}
		return img, nil
	case useSaved:
		log := g.cfg.Log.With("digest", saved.Manifest(), "error", err)
		if f.answer == silent {
			log.Warn("no registry answers: the node uses the image that the reference named before")
		} else {
			log.Warn("the registry refuses the image now: the node keeps what it has")
		}
		return saved, nil
	case revoke:
		saved.Confirmed = false
		g.saveImage(saved)
	}
	return nil, err
}

// savedImage returns the image that the reference named before, and what supports it.
func (g *Gate) savedImage() (*image.Image, proof) {
	switch img, err := g.cfg.Saved.Image(g.cfg.Reference); {
	case err != nil:
		return nil, notSaved
	case img.Confirmed:
		return img, confirmed
	case g.hasVoucher(img):
		return img, vouched
	default:
		return img, unproven
	}
}

// saveAnswer saves an image that a registry has just sent.
func (g *Gate) saveAnswer(img *image.Image, wasConfirmed bool) {
	img.Confirmed = wasConfirmed
	g.saveImage(img)
	if img.Confirmed {
		g.recordVerdict(state.Confirmed, img)
	}
}

// readImage reads an image from the first repository that answers. A model image keeps its metadata.
func (g *Gate) readImage(ctx context.Context, repos transfer.Repositories, tag string) (*image.Image, error) {
	room := g.cfg.TableRoom()
	return transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (*image.Image, error) {
		img, err := image.Read(ctx, r, tag, room)
		if err == nil && g.pinnedDigest() == "" {
			img.Metadata = nil // no neighbour can ask for it
		}
		return img, err
	})
}

// ResolveAsOrdinary resolves an image as an ordinary one, although Shoal has packed it as a model image. `why` is the
// reason.
func ResolveAsOrdinary(ctx context.Context, repos transfer.Repositories, tag string, why *model.OrdinaryError) (*image.Image, error) {
	return transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (*image.Image, error) {
		return image.ResolveOrdinary(ctx, r, tag, why)
	})
}

// saveImage saves which image the reference names, for use after a restart.
func (g *Gate) saveImage(img *image.Image) {
	if err := g.cfg.Saved.SaveImage(g.cfg.Reference, img); err != nil {
		g.cfg.Log.Warn("cannot save for a restart which image the reference names", "error", err)
	}
}

// saveConfirmed records that the image's repository has all of its layers.
func (g *Gate) saveConfirmed(ctx context.Context, img *image.Image) {
	if g.cfg.Login == nil {
		img.Confirmed = true
		g.saveImage(img)
		g.recordVerdict(state.Confirmed, img)
		g.completeVerdict(ctx, img)
	}
}

// NeedsLookups reports whether HasMoved should be called from time to time. A digest cannot move. It is looked up
// only if neighbours may ask for the model, so that they get a recent verdict.
func (g *Gate) NeedsLookups() bool {
	return g.cfg.Login == nil && (g.pinnedDigest() == "" || g.cfg.Neighbours.Find != nil)
}

// HasMoved reports whether the tag of an available image names another image now. For a digest, it updates the
// verdict: the node keeps the model after a refusal, but stops vouching for it.
func (g *Gate) HasMoved(ctx context.Context, img *image.Image) bool {
	now, err := g.lookUpTag(ctx, img.Digest())
	if g.pinnedDigest() != "" {
		g.NoteRefusal(err)
		if err == nil {
			g.completeVerdict(ctx, img)
		}
		return false
	}
	if err != nil || now == img.Digest() {
		return false
	}
	g.cfg.Log.Info("the tag names another image now, which is fetched", "digest", now, "before", img.Digest())
	return true
}

func (g *Gate) lookUpTag(ctx context.Context, known digest.Digest) (digest.Digest, error) {
	repos, tag, err := g.cfg.Registries.Open(g.cfg.Reference, nil)
	if err != nil {
		return "", err
	}
	defer repos.Close()
	return transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (digest.Digest, error) {
		return r.CurrentDigest(ctx, tag, known)
	})
}

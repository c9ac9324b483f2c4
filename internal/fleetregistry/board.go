package fleetregistry

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// The tag of a note is KIND-CONTENT-AUTHOR, with hashes for the last two.
const (
	// offerNote names an image with the content.
	offerNote = "has"
	// turnNote says until when its author reads the content from the source.
	turnNote = "reads"
)

const (
	// turnLife is how long others wait for a controller that is gone. It is enough for a restart.
	turnLife    = 2 * time.Minute
	turnRenewal = turnLife / 4
	// lookInterval is the pause of a waiting cluster. Each look costs two small requests.
	lookInterval = 2 * time.Second
)

// Board is where clusters say who has a public model, and who reads it from its source. Each
// author changes only its own notes. They are hints: a wrong one costs time, and nothing else.
type Board struct {
	// Repo is the repository of Registry.BoardOf.
	Repo *registry.Repository
	// Author is the reference of the image that the caller packs.
	Author string
	// Content identifies the commit and the chosen files. Withdraw does not need it.
	Content string
}

func (b Board) prefix(kind string) string { return kind + "-" + hash(b.Content) + "-" }
func (b Board) ownTag(kind string) string { return b.prefix(kind) + hash(b.Author) }

// Await returns when accept has taken an offered image, or when it is the caller's turn to read the
// source. It calls waits while somebody else has the turn.
//
// Registries have no locks. So the caller writes its note first, and has the turn if it then sees
// no other. Of two that write at once, at least one sees the other, and steps back.
func (b Board) Await(ctx context.Context, accept func(image string) bool, waits func()) (turn bool, err error) {
	for asked := false; ; {
		found, busy, err := b.look(ctx, accept)
		switch {
		case err != nil:
			return false, err
		case found:
			return false, b.EndTurn(ctx)
		case busy:
			waits()
			if asked {
				err = b.EndTurn(ctx)
			}
			asked, err = false, errors.Join(err, retry.Sleep(ctx, retry.Jitter(lookInterval)))
		case asked:
			return true, nil
		default:
			asked, err = true, b.writeTurn(ctx)
		}
		if err != nil {
			return false, err
		}
	}
}

// look reads the notes of the other authors.
func (b Board) look(ctx context.Context, accept func(string) bool) (found, busy bool, err error) {
	tags, err := b.tags(ctx)
	if err != nil {
		return false, false, err
	}
	// One damaged image must not be everybody's choice.
	rand.Shuffle(len(tags), func(i, k int) { tags[i], tags[k] = tags[k], tags[i] })
	for _, tag := range slices.DeleteFunc(tags, b.isOwn) {
		isOffer := strings.HasPrefix(tag, b.prefix(offerNote))
		if !isOffer && !strings.HasPrefix(tag, b.prefix(turnNote)) {
			continue
		}
		text, err := readNote(ctx, b.Repo, tag)
		switch {
		case err != nil:
			return false, false, err
		case !isOffer:
			busy = busy || lasts(text, time.Now())
		case accept(text):
			return true, false, nil
		}
	}
	return false, busy, nil
}

// lasts reports whether a turn has not ended. A clock that is far ahead must not block the others.
func lasts(until string, now time.Time) bool {
	end, err := time.Parse(time.RFC3339, until)
	return err == nil && end.After(now) && end.Before(now.Add(2*turnLife))
}

func (b Board) tags(ctx context.Context) ([]string, error) {
	tags, err := b.Repo.ListTags(ctx)
	if registry.Refused(err) { // some registries deny reading until a write has created the repository
		return nil, nil
	}
	return tags, err
}

func (b Board) isOwn(tag string) bool { return strings.HasSuffix(tag, "-"+hash(b.Author)) }

func (b Board) writeTurn(ctx context.Context) error {
	_, err := writeNote(ctx, b.Repo, b.ownTag(turnNote), time.Now().Add(turnLife).Format(time.RFC3339))
	return err
}

// KeepTurn renews the caller's turn until stop is called.
func (b Board) KeepTurn(ctx context.Context) (stop func()) {
	return concurrent.Start(ctx, func(ctx context.Context) {
		for retry.Sleep(ctx, turnRenewal) == nil {
			_ = b.writeTurn(ctx) // the packing writes to the same registry, and reports its outage
		}
	})
}

// EndTurn lets somebody else read the source.
func (b Board) EndTurn(ctx context.Context) error {
	tag := b.ownTag(turnNote)
	if RemoveTag(ctx, b.Repo, tag) == nil {
		return nil
	}
	_, err := writeNote(ctx, b.Repo, tag, "") // a registry that deletes nothing still moves tags
	return err
}

// Offer says that an image has the content. It then removes the author's turn and earlier offers.
func (b Board) Offer(ctx context.Context, image string) error {
	if _, err := writeNote(ctx, b.Repo, b.ownTag(offerNote), image); err != nil {
		return err
	}
	return b.removeExcept(ctx, b.ownTag(offerNote))
}

// Withdraw removes all notes of the author.
func (b Board) Withdraw(ctx context.Context) error { return b.removeExcept(ctx, "") }

func (b Board) removeExcept(ctx context.Context, kept string) error {
	tags, err := b.tags(ctx)
	for _, tag := range tags {
		if b.isOwn(tag) && tag != kept {
			err = errors.Join(err, RemoveTag(ctx, b.Repo, tag))
		}
	}
	return err
}

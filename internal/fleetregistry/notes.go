package fleetregistry

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/content/memory"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// A note is a tagged manifest with a short text. It lists no layer of a model, so a forgotten note
// keeps nothing from being freed.
const noteType, textKey, tagKey = "application/vnd.shoal.note.v1", "dev.shoal.note", "dev.shoal.tag"

func writeNote(ctx context.Context, repo *registry.Repository, tag, text string) (ocispec.Descriptor, error) {
	desc, err := packNote(ctx, repo, tag, text)
	if err != nil {
		return desc, err
	}
	return desc, repo.Tag(ctx, desc, tag)
}

// packNote pushes the manifest of a note, and leaves the tag as it is.
func packNote(ctx context.Context, to content.Pusher, tag, text string) (ocispec.Descriptor, error) {
	options := oras.PackManifestOptions{ManifestAnnotations: map[string]string{
		textKey: text,
		tagKey:  tag, // so that no other tag has this digest
		// oras would add the present time, and each repetition would leave a manifest behind.
		ocispec.AnnotationCreated: "1970-01-01T00:00:00Z",
	}}
	return oras.PackManifest(ctx, to, oras.PackManifestVersion1_1, noteType, options)
}

// readNote returns "" if the tag is gone, or names something else.
func readNote(ctx context.Context, repo *registry.Repository, tag string) (string, error) {
	manifest, err := repo.GetManifest(ctx, tag)
	if err != nil {
		return "", ignoreNotFound(err)
	}
	var note struct{ Annotations map[string]string }
	_ = json.Unmarshal(manifest.Content, &note) // see above
	return note.Annotations[textKey], nil
}

// RemoveTag deletes a tag if it exists. Other tags of its image stay.
func RemoveTag(ctx context.Context, repo *registry.Repository, tag string) error {
	if _, err := repo.Resolve(ctx, tag); err != nil {
		return ignoreNotFound(err)
	}
	err := repo.Untag(ctx, tag)
	if class := registry.Classify(err); class != registry.Rejected && class != registry.WrongDigest {
		return ignoreNotFound(err)
	}
	// A registry may delete only by digest (distribution-spec, "Deleting tags"), which takes all
	// tags of the image. So the tag is first moved to a manifest of its own.
	remove := func(note ocispec.Descriptor, err error) error {
		if err == nil {
			err = ignoreNotFound(repo.Delete(ctx, note))
		}
		return repo.Explain("delete the tag "+tag, err)
	}
	// An untagged note goes first. In a registry that deletes nothing, the tag must keep its image.
	if err := remove(packNote(ctx, repo, tag, "trial")); err != nil {
		return err
	}
	return remove(writeNote(ctx, repo, tag, ""))
}

// IsHalfRemoved reports whether d is what a tag names after RemoveTag was interrupted.
func IsHalfRemoved(ctx context.Context, tag string, d digest.Digest) bool {
	note, err := packNote(ctx, memory.New(), tag, "")
	return err == nil && note.Digest == d
}

// CheckPrivate returns an error if a repository can be read without a login, as anonymous tries
// it. A repository that does not exist proves nothing, so it gets the tag for a moment.
func CheckPrivate(ctx context.Context, repo, anonymous *registry.Repository, tag string) error {
	if _, err := writeNote(ctx, repo, tag, ""); err != nil {
		return err
	}
	_, err := anonymous.Resolve(ctx, tag)
	switch {
	case registry.Refused(err):
		err = nil
	case err == nil:
		err = problem.New("the model is not public, and everybody could read it in %s", repo.Name()).
			Advise(problem.Helm, "let the registry of Shoal's chart value byName.registry require a login")
	}
	_ = RemoveTag(ctx, repo, tag) // it names no layer. Whoever frees the model tries again, and reports it
	return err
}

func ignoreNotFound(err error) error {
	if errors.Is(err, errdef.ErrNotFound) {
		return nil
	}
	return err
}

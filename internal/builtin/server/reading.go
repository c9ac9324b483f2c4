package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/builtin"
)

// A login with builtin.Grant.Reads gets what the tags of its version lead to, and what refers to that, such as
// signatures. It gets nothing of the repository's other versions, not even their names.

func errOnlyReads(own builtin.Version) error {
	return &refusal{http.StatusForbidden, "DENIED", fmt.Sprintf("the login only reads %s:%s", own.Repository, own.Tag)}
}

// checkReading returns an error unless a request for the repository of a version is for a part of its image.
func (l layout) checkReading(ctx context.Context, own builtin.Version, to target) error {
	isOwnTag := func(tag string) bool { return tag == own.Tag || tag == own.Tag+modelPackSuffix }
	if to.kind == kindManifest && isOwnTag(to.tag) {
		return nil
	}
	part := cmp.Or(to.blob, to.manifest, subjectOf(to.tag))
	if part == "" || to.kind == kindReservation {
		return errOnlyReads(own)
	}
	// Nearly all requests are for layers. They must not read the tags of a thousand checkpoints.
	image, err := l.readTag(ctx, own.Repository, own.Tag)
	if err != nil {
		return err
	}
	m := l.newMarking(own.Repository)
	if err := m.addManifest(ctx, image); err != nil || m.wanted[part] {
		return err
	}
	tags, err := l.tags(ctx, own.Repository)
	if err != nil {
		return err
	}
	maps.DeleteFunc(tags, func(tag string, _ digest.Digest) bool { return !isOwnTag(tag) && subjectOf(tag) == "" })
	if _, err := m.addTags(ctx, tags); err != nil || m.wanted[part] {
		return err
	}
	return errOnlyReads(own)
}

package server

import (
	"context"
	"fmt"
	"net/http"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/builtin"
)

// The versions of a model share a repository, so that they can share layers. A login that moved the tag of another
// version would delete that version, because the collector removes what no tag leads to.

// modelPackSuffix is model.ModelPackSuffix, which this package must not import.
const modelPackSuffix = "-modelpack"

// checkVersion returns an error if a login would change a tag or a reservation of another version than its own. One
// that only reads may not read another version either.
func (l layout) checkVersion(ctx context.Context, grant builtin.Grant, method string, to target) error {
	if grant.Reads.Repository != "" && to.kind != kindBase {
		return l.checkReading(ctx, grant.Reads, to)
	}
	if to.tag == "" || isRead(method) {
		return nil
	}
	if grant.Signs != "" {
		return checkSigningTag(grant, to.tag)
	}
	allowed, err := l.mayChange(ctx, grant, to)
	if allowed || err != nil {
		return err
	}
	return &refusal{http.StatusForbidden, "DENIED", fmt.Sprintf(
		"the login is for the version %s, and %s belongs to another one", grant.Tag, to.tag)}
}

func (l layout) mayChange(ctx context.Context, grant builtin.Grant, to target) (bool, error) {
	switch {
	case to.kind == kindReservation:
		return grant.Tag == to.tag, nil
	case builtin.IsRecordTag(to.tag):
		return false, nil
	case to.tag == grant.Tag || to.tag == grant.Tag+modelPackSuffix:
		return true, nil
	}
	subject := subjectOf(to.tag)
	if subject == "" {
		return false, nil
	}
	// A signature arrives before the tag of its image. So it may refer to anything that no other version has.
	others, err := l.tags(ctx, to.repository)
	if err != nil {
		return false, err
	}
	delete(others, grant.Tag)
	delete(others, grant.Tag+modelPackSuffix)
	m := l.newMarking(to.repository)
	_, err = m.addTags(ctx, others)
	return err == nil && !m.wanted[subject], err
}

// subjectOf returns the manifest to which a tag attaches signatures or other referrers, or "" for other tags.
func subjectOf(tag string) digest.Digest {
	if parts := referrersTag.FindStringSubmatch(tag); parts != nil && !builtin.IsRecordTag(tag) {
		return digest.NewDigestFromEncoded(digest.SHA256, parts[1])
	}
	return ""
}

package server

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/stream"
)

// A login with builtin.Grant.Signs may write two tags, which list the signatures of its image, and may only extend
// them. The collector deletes whatever else it sends.

// maxManifest is distribution's own limit.
const maxManifest = 4 << 20

// checkSigningTag is checkVersion for such a login.
func checkSigningTag(grant builtin.Grant, tag string) error {
	if tag == sigformat.Tag(grant.Signs) || tag == sigformat.ListTag(grant.Signs) {
		return nil
	}
	return &refusal{http.StatusForbidden, "DENIED", fmt.Sprintf(
		"the login only adds signatures to %s, and cannot change %s", grant.Signs, tag)}
}

// listsSignatures reports whether tag is one of the two tags of any image.
func listsSignatures(tag string) bool {
	d := subjectOf(tag)
	return d != "" && (tag == sigformat.Tag(d) || tag == sigformat.ListTag(d))
}

// peekSignatureList parses the body of a request, which can then be read again.
func peekSignatureList(r *http.Request) (list signatureList, err error) {
	raw, err := stream.ReadAll(r.Body, maxManifest)
	if err == nil {
		err = stream.UnmarshalJSON(raw, &list, stream.ValuesInManifest)
	}
	if err != nil {
		return list, &refusal{http.StatusBadRequest, "MANIFEST_INVALID", err.Error()}
	}
	r.Body = io.NopCloser(bytes.NewReader(raw))
	return list, nil
}

// checkOnlyAdds returns an error if next lacks an entry of the list that has the tag now. That also holds for the hub,
// which may have read the list before somebody signed. A signing login may not change an entry either.
func (l layout) checkOnlyAdds(ctx context.Context, who caller, to target, next signatureList) error {
	signs := who.grant.Signs != ""
	if who.role == "" && !signs {
		return nil // an upload owns its version
	}
	now, err := l.readSignatureList(ctx, to)
	if err != nil {
		return unlessMissing(err)
	}
	if signs && (changesEntry(now.Layers, next.Layers) || changesEntry(now.Manifests, next.Manifests)) {
		return &refusal{http.StatusForbidden, "DENIED", "the login only adds signatures, and would change one in " + to.tag}
	}
	lost := slices.Concat(sigformat.Missing(next.Layers, now.Layers), sigformat.Missing(next.Manifests, now.Manifests))
	if len(lost) > 0 {
		return &refusal{http.StatusForbidden, "DENIED", fmt.Sprintf("the login only adds signatures, and %s would "+
			"lose %d: if somebody has signed at the same time, sign again", to.tag, len(lost))}
	}
	return nil
}

// changesEntry reports whether next has a signature of now with another descriptor, even in addition to the right one.
func changesEntry(now, next []ocispec.Descriptor) bool {
	text := func(d ocispec.Descriptor) string {
		raw, _ := json.Marshal(d) // it has come from JSON
		return string(raw)
	}
	known := map[string]bool{}
	for _, d := range now {
		known[text(d)] = true
	}
	added := slices.DeleteFunc(slices.Clone(next), func(d ocispec.Descriptor) bool { return known[text(d)] })
	return len(sigformat.Missing(now, added)) < len(added)
}

// signatureList is the manifest or index under one of the two tags.
type signatureList struct{ Layers, Manifests []ocispec.Descriptor }

func (l layout) readSignatureList(ctx context.Context, to target) (list signatureList, err error) {
	link, err := l.files.GetContent(ctx, path.Join(l.in(to.repository, tagsDir), to.tag, currentLink))
	if err != nil {
		return list, err
	}
	d, err := digest.Parse(string(link))
	if err != nil {
		return list, fmt.Errorf("tag %s: %w", to.tag, err)
	}
	raw, err := l.files.GetContent(ctx, l.blob(d))
	if err == nil {
		err = stream.UnmarshalJSON(raw, &list, stream.ValuesInManifest)
	}
	return list, err
}

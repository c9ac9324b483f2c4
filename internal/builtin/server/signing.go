package server

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/stream/jsonlimit"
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

// checkOnlyAdds returns an error if the manifest in a request lacks an entry of the one that has the tag now.
func (l layout) checkOnlyAdds(r *http.Request, to target) error {
	raw, err := stream.ReadAll(r.Body, maxManifest)
	var next signatureList
	if err == nil {
		err = jsonlimit.Unmarshal(raw, &next, jsonlimit.InManifest)
	}
	if err != nil {
		return &refusal{http.StatusBadRequest, "MANIFEST_INVALID", err.Error()}
	}
	r.Body = io.NopCloser(bytes.NewReader(raw))
	now, err := l.readSignatureList(to)
	if err != nil {
		return unlessMissing(err)
	}
	lost := slices.Concat(sigformat.Missing(next.Layers, now.Layers), sigformat.Missing(next.Manifests, now.Manifests))
	if len(lost) > 0 {
		return &refusal{http.StatusForbidden, "DENIED", fmt.Sprintf("the login only adds signatures, and %s would "+
			"lose %d: if somebody has signed at the same time, sign again", to.tag, len(lost))}
	}
	return nil
}

// signatureList is the manifest or index under one of the two tags.
type signatureList struct{ Layers, Manifests []ocispec.Descriptor }

func (l layout) readSignatureList(to target) (list signatureList, err error) {
	link, err := os.ReadFile(filepath.Join(l.in(to.repository, tagsDir), to.tag, currentLink))
	if err != nil {
		return list, err
	}
	d, err := digest.Parse(string(link))
	if err != nil {
		return list, fmt.Errorf("tag %s: %w", to.tag, err)
	}
	raw, err := os.ReadFile(l.blob(d))
	if err == nil {
		err = jsonlimit.Unmarshal(raw, &list, jsonlimit.InManifest)
	}
	return list, err
}

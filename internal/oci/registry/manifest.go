package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/stream"
)

// maxManifest is the length limit of manifests in bytes. Registries have to accept 4 MiB (distribution-spec).
const maxManifest = 4 << 20

// digestHeader has the digest of a manifest. Not every registry sends it.
const digestHeader = "Docker-Content-Digest"

// Manifest is a manifest or an index whose digest was checked.
type Manifest = pullapi.Manifest

// GetManifest reads the manifest or index that a tag or digest names. Size, digest and type come from its content,
// because proxies change or drop these headers. Errors are of type *Error, or say what the registry sent instead.
func (r *Repository) GetManifest(ctx context.Context, reference string) (Manifest, error) {
	op := "resolve " + reference
	raw, header, err := r.getManifestBytes(ctx, op, reference)
	if err != nil {
		return Manifest{}, err
	}
	m, err := parseManifest(reference, header, raw)
	if err != nil {
		return Manifest{}, r.wrongManifest(op, header, err)
	}
	return m, nil
}

// Resolve implements oras.Target. It reads the manifest, and keeps it for the Fetch that usually follows.
func (r *Repository) Resolve(ctx context.Context, reference string) (ocispec.Descriptor, error) {
	var known digest.Digest
	m := r.resolved.Load()
	if m != nil && reference == m.Digest.String() {
		known = m.Digest
	}
	changed, err := r.ChangedManifest(ctx, reference, known)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	if changed != nil {
		m = changed
		r.resolved.Store(m)
	}
	return ocispec.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: int64(len(m.Content))}, nil
}

// ReadManifest reads a whole manifest or index, and checks its size and digest. The errors are those of GetManifest.
func (r *Repository) ReadManifest(ctx context.Context, desc ocispec.Descriptor) ([]byte, error) {
	if m := r.resolved.Load(); m != nil && m.Digest == desc.Digest && int64(len(m.Content)) == desc.Size {
		return slices.Clone(m.Content), nil
	}
	return r.readManifest(ctx, desc)
}

// GetReferrer reads an entry of a list of referrers. Only its digest counts: Harbor is reported to
// add the blobs of a referrer to its size. The errors are those of GetManifest.
func (r *Repository) GetReferrer(ctx context.Context, entry ocispec.Descriptor, limit int) (Manifest, error) {
	const op = "read a referrer"
	if err := entry.Digest.Validate(); err != nil {
		return Manifest{}, r.wrongContent(op, err)
	}
	m, err := r.GetManifest(ctx, entry.Digest.String())
	if len(m.Content) > limit {
		return Manifest{}, r.wrongContent(op, &stream.TooLongError{Limit: int64(limit)})
	}
	return m, err
}

// readManifest is ReadManifest, but always asks the registry.
func (r *Repository) readManifest(ctx context.Context, desc ocispec.Descriptor) ([]byte, error) {
	op := "read manifest " + desc.Digest.String()
	if desc.Size < 0 || desc.Size > maxManifest {
		return nil, r.wrongContent(op, fmt.Errorf("it has %d bytes, the limit is %d", desc.Size, maxManifest))
	}
	if err := desc.Digest.Validate(); err != nil {
		return nil, r.wrongContent(op, err)
	}
	raw, header, err := r.getManifestBytes(ctx, op, desc.Digest.String())
	if err != nil {
		return nil, err
	}
	if err := verifyDigest(desc.Digest, raw); err != nil {
		return nil, r.wrongManifest(op, header, err)
	}
	if int64(len(raw)) != desc.Size {
		return nil, r.wrongContent(op, fmt.Errorf("it has %d bytes, and is listed with %d", len(raw), desc.Size))
	}
	return raw, nil
}

// getManifestBytes returns the answer to GET, which is not verified yet. After a broken connection it retries, for at
// most Retry.Tries attempts in total.
func (r *Repository) getManifestBytes(ctx context.Context, op, reference string) ([]byte, http.Header, error) {
	for attempt := range r.Attempts(ctx) {
		resp, err := r.Request(ctx, http.MethodGet, "manifests/"+reference, AcceptManifests())
		if r.hidesMissingTag(ctx, reference, StatusOf(err)) {
			err = errdef.ErrNotFound
		}
		if err != nil { // the transport has retried it
			return nil, nil, r.Explain(op, err)
		}
		raw, err := r.ReadManifestBody(op, resp)
		resp.Body.Close()
		if !retry.Transient(err) || attempt.Last() {
			return raw, resp.Header, err
		}
		r.WillRetry(attempt, err)
	}
	return nil, nil, ctx.Err()
}

// ReadManifestBody reads an answer that should be a manifest. op names the request for errors.
func (r *Repository) ReadManifestBody(op string, resp *http.Response) ([]byte, error) {
	return r.readAll(op, resp.Body, maxManifest)
}

// wrongManifest returns the error for an answer that is not the requested manifest, with advice.
func (r *Repository) wrongManifest(op string, header http.Header, err error) error {
	wrong, mismatch := errors.AsType[*MismatchError](err)
	switch {
	case isWebPage(header):
		err = fmt.Errorf("%w: %s", err, webPageAdvice)
	case mismatch && !r.IsMirror():
		err = fmt.Errorf("%w: a proxy changes the answers, or the manifest is damaged; if so, %s",
			err, r.RepairAdvice(wrong.Want))
	}
	return r.wrongContent(op, err)
}

// MismatchError means that content does not have the digest by which it was requested or announced.
type MismatchError struct{ Want, Got digest.Digest }

// Error implements error.
func (e *MismatchError) Error() string {
	return fmt.Sprintf("mismatched digest: %s came as %s", e.Want, e.Got)
}

// verifyDigest returns a *MismatchError unless raw has the digest want, which must be valid.
func verifyDigest(want digest.Digest, raw []byte) error {
	if got := want.Algorithm().FromBytes(raw); got != want {
		return &MismatchError{want, got}
	}
	return nil
}

// parseManifest checks the answer for a tag or digest.
//
// If reference is a digest, the content must have it, and the header's digest does not matter. For a tag, the header's
// digest is the only sign of a damaged manifest. So it has to be right, unless it is missing or is no digest.
func parseManifest(reference string, header http.Header, raw []byte) (Manifest, error) {
	m := Manifest{Digest: digest.FromBytes(raw), Content: raw}
	want := digest.Digest(header.Get(digestHeader))
	if strings.Contains(reference, ":") { // tags have no colon
		if err := digest.Digest(reference).Validate(); err != nil {
			return Manifest{}, err
		}
		m.Digest, want = digest.Digest(reference), digest.Digest(reference)
	}
	mediaType, typeErr := manifestType(contentType(header), raw)
	if want.Validate() == nil && !errors.Is(typeErr, errSchema1) { // the digest of schema 1 leaves out its signatures
		if err := verifyDigest(want, raw); err != nil {
			return Manifest{}, err
		}
	}
	if typeErr != nil {
		return Manifest{}, typeErr
	}
	m.MediaType = mediaType
	return m, nil
}

var errSchema1 = errors.New("it has Docker's schema 1, which containerd does not read: push it again with a newer client")

// manifestType returns the media type of a manifest. told is the type in the answer's header.
//
// The manifest's own mediaType comes first, because the digest covers it. That field is optional in OCI. Without it,
// the other fields show whether it is an index, and told only chooses between the formats of OCI and Docker.
func manifestType(told string, raw []byte) (string, error) {
	var m struct {
		SchemaVersion int
		MediaType     string
		Config        *struct{ MediaType string }
		Manifests     *[]struct{}
	}
	if !json.Valid(raw) {
		return "", errors.New("the answer is no JSON")
	}
	if err := stream.UnmarshalJSON(raw, &m, stream.ValuesInManifest); err != nil {
		return "", fmt.Errorf("the answer is no manifest: %w", err)
	}
	toldIndex := told == ocispec.MediaTypeImageIndex || told == model.MediaTypeDockerList
	switch isIndex := m.Manifests != nil; {
	case m.SchemaVersion == 1:
		return "", errSchema1
	case model.IsManifest(m.MediaType):
		return m.MediaType, nil
	case isIndex && m.Config != nil: // clients could disagree about its meaning (CVE-2021-41190)
		return "", errors.New("the answer is both an index and a manifest")
	case isIndex && !toldIndex:
		return ocispec.MediaTypeImageIndex, nil
	case model.IsManifest(told) && (m.Config == nil || !toldIndex):
		return told, nil
	case m.Config != nil && strings.HasPrefix(m.Config.MediaType, "application/vnd.docker.container."):
		return model.MediaTypeDockerManifest, nil
	case m.Config != nil || m.SchemaVersion == 2:
		return ocispec.MediaTypeImageManifest, nil
	}
	return "", fmt.Errorf("the answer is a %.100q, and no manifest", cmp.Or(m.MediaType, told))
}

// contentType returns the media type in a header, in lower case and without parameters, or "".
func contentType(header http.Header) string {
	mediaType, _, _ := mime.ParseMediaType(header.Get("Content-Type"))
	return mediaType
}

func isWebPage(header http.Header) bool { return contentType(header) == "text/html" }

// AcceptManifests returns the header of a request for any kind of manifest.
func AcceptManifests() http.Header {
	return http.Header{"Accept": {strings.Join(model.ManifestTypes(), ", ")}}
}

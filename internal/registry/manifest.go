package registry

import (
	"context"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// maxManifest is the length limit of manifests in bytes. Registries have to accept 4 MiB (distribution-spec).
	maxManifest = 4 << 20
	// maxReferrerPages is the maximum number of pages in a list of referrers. A hostile registry could send pages for
	// ever.
	maxReferrerPages = 128
)

// ReadManifest reads a whole manifest or index, and checks its size and digest. After a broken connection it retries,
// for at most Retry.Tries attempts in total. Errors are of type *Error, or say what the registry sent instead.
func (r *Repository) ReadManifest(ctx context.Context, desc ocispec.Descriptor) ([]byte, error) {
	op := "read manifest " + desc.Digest.String()
	if desc.Size < 0 || desc.Size > maxManifest {
		return nil, r.wrongContent(op, fmt.Errorf("it has %d bytes, the limit is %d", desc.Size, maxManifest))
	}
	for attempt := range r.Attempts(ctx) {
		raw, err := content.FetchAll(ctx, r.Manifests(), desc)
		switch {
		case err == nil:
			return raw, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case isAnswer(err):
			return nil, r.Explain(op, err)
		case !retry.Transient(err):
			return nil, r.wrongContent(op, err)
		case attempt.Last():
			return nil, r.Explain(op, err)
		}
		r.WillRetry(attempt, err)
	}
	return nil, ctx.Err()
}

// Resolve implements oras.Target.
func (r *Repository) Resolve(ctx context.Context, reference string) (ocispec.Descriptor, error) {
	desc, err := r.Repository.Resolve(ctx, reference)
	// The answer to HEAD has no body. A GET says why the registry refuses, or that a mirror does not
	// serve the registry. It also gives digest and size if the header lacks them.
	_, refused := errors.AsType[*errcode.ErrorResponse](err)
	if refused || err != nil && !isAnswer(err) || r.IsMirror() && errors.Is(err, errdef.ErrNotFound) {
		desc, err = r.resolveByContent(ctx, reference)
	}
	return desc, r.Explain("resolve "+reference, err)
}

func (r *Repository) resolveByContent(ctx context.Context, reference string) (ocispec.Descriptor, error) {
	parsed, err := r.ParseReference(reference)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	resp, err := r.Request(ctx, http.MethodGet, "manifests/"+parsed.Reference, AcceptManifests())
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	defer resp.Body.Close()
	op := "resolve " + reference
	raw, err := r.ReadManifestBody(op, resp)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	mediaType, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if !IsManifest(mediaType) {
		return ocispec.Descriptor{}, r.wrongContent(op, fmt.Errorf("it is a %.100q, and no manifest", mediaType))
	}
	desc := content.NewDescriptorFromBytes(mediaType, raw)
	if want, err := parsed.Digest(); err == nil && want != desc.Digest {
		return ocispec.Descriptor{}, r.wrongContent(op, fmt.Errorf("it came as %s", desc.Digest))
	}
	return desc, nil
}

// ReadManifestBody reads an answer that should be a manifest. op names the request for errors.
func (r *Repository) ReadManifestBody(op string, resp *http.Response) ([]byte, error) {
	return r.readAll(op, resp.Body, maxManifest)
}

var manifestTypes = []string{
	ocispec.MediaTypeImageIndex, ocispec.MediaTypeImageManifest,
	"application/vnd.docker.distribution.manifest.list.v2+json",
	"application/vnd.docker.distribution.manifest.v2+json",
	"application/vnd.oci.artifact.manifest.v1+json",
}

// IsManifest reports whether a registry keeps content of mediaType among its manifests, and not among its blobs.
// oras-go decides in the same way.
func IsManifest(mediaType string) bool { return slices.Contains(manifestTypes, mediaType) }

// AcceptManifests returns the header of a request for any kind of manifest.
func AcceptManifests() http.Header { return http.Header{"Accept": {strings.Join(manifestTypes, ", ")}} }

// ListReferrers returns the manifests whose subject is desc. It is an error if there are more than limit. If the
// registry does not have the referrers API, it reads the fallback tag (distribution-spec, "Referrers Tag Schema"). A
// repository or a subject that does not exist has no referrers.
//
// The registry may return wrong manifests, so the caller has to check their subjects. Errors are of type *Error, or
// say what the registry sent instead.
func (r *Repository) ListReferrers(ctx context.Context, desc ocispec.Descriptor, limit int) ([]ocispec.Descriptor, error) {
	op := "list the referrers of " + desc.Digest.String()
	all, err := r.listReferrers(ctx, desc, limit)
	if refused, ok := errors.AsType[*errcode.ErrorResponse](err); ok && meansNoReferrersAPI(refused.StatusCode) && r.SetReferrersCapability(false) == nil {
		all, err = r.listReferrers(ctx, desc, limit)
	}
	switch refused, ok := errors.AsType[*errcode.ErrorResponse](err); {
	case err == nil || ctx.Err() != nil:
		return all, err
	case ok && refused.StatusCode == http.StatusNotFound:
		return nil, nil
	case isAnswer(err) || retry.Transient(err):
		return nil, r.Explain(op, err)
	}
	return nil, r.wrongContent(op, err)
}

func (r *Repository) listReferrers(ctx context.Context, desc ocispec.Descriptor, limit int) ([]ocispec.Descriptor, error) {
	var all []ocispec.Descriptor
	err := r.Referrers(ctx, desc, "", func(page []ocispec.Descriptor) error {
		if all = append(all, page...); len(all) > limit {
			return fmt.Errorf("there are more than %d", limit)
		}
		return nil
	})
	return all, err
}

// meansNoReferrersAPI reports whether a registry without the referrers API answers with this status. The
// specification wants 404, which oras-go handles.
func meansNoReferrersAPI(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusMethodNotAllowed || status == http.StatusNotImplemented
}

// isAnswer reports whether err is a registry's refusal, or says that there was no answer. It is false if an answer
// had wrong content.
func isAnswer(err error) bool {
	_, unsent := errors.AsType[*url.Error](err)
	_, noLogin := errors.AsType[*LoginError](err)
	return unsent || noLogin || StatusOf(err) != 0
}

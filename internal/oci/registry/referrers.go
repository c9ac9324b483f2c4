package registry

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/stream"
)

// maxReferrerPages is the maximum number of pages in a list of referrers. A hostile registry could send pages for ever.
const maxReferrerPages = 128

// maxReferrerBytes limits the entries of all pages together. The annotations of one entry could fill a page.
const maxReferrerBytes = 8 << 20

// ErrTooManyReferrers means that a list of referrers has too many entries or bytes.
var ErrTooManyReferrers = errors.New("the list is too long")

// IsTooLarge reports whether err means that a manifest or a list exceeds a limit.
func IsTooLarge(err error) bool {
	_, tooLong := errors.AsType[*stream.TooLongError](err)
	return tooLong || errors.Is(err, stream.ErrJSONLimit) || errors.Is(err, ErrTooManyReferrers)
}

// ListReferrers returns the manifests whose subject is desc. It is an error if there are more than limit. If the
// registry does not have the referrers API, it reads the fallback tag (distribution-spec, "Referrers Tag Schema"). A
// repository or a subject that does not exist has no referrers.
//
// The registry may return wrong manifests, so the caller has to check their subjects. Errors are of type *Error, or
// say what the registry sent instead.
func (r *Repository) ListReferrers(ctx context.Context, desc ocispec.Descriptor, limit int) ([]ocispec.Descriptor, error) {
	if !r.listsByTag.Load() {
		return r.ListReferrersAfresh(ctx, desc, limit)
	}
	all, err := r.readReferrers(ctx, desc, limit, false)
	return all, r.explainReferrers(ctx, desc, err)
}

// ListReferrersAfresh is ListReferrers for a client that lives long. It always asks the API first.
// Otherwise one stray answer of a proxy would hide all referrers for ever.
func (r *Repository) ListReferrersAfresh(
	ctx context.Context, desc ocispec.Descriptor, limit int,
) ([]ocispec.Descriptor, error) {
	all, err := r.readReferrers(ctx, desc, limit, true)
	class := Classify(err)
	// The specification wants 404 from a registry without the API. Artifactory sends 406.
	noAPI := errors.Is(err, errdef.ErrUnsupported) || class == Missing || class == Rejected
	switch {
	case r.IsMirror() && StatusOf(err) == http.StatusUnprocessableEntity: // it passes on no flood
		err = ErrTooManyReferrers
	case err == nil:
		_ = r.SetReferrersCapability(true) // for pushes, unless one of them has decided already
		r.listsByTag.Store(false)
	case len(all) > 0: // a later page has failed
	case noAPI:
		all, err = r.readReferrers(ctx, desc, limit, false)
		r.listsByTag.Store(true)
	case class == Denied && !r.IsMirror(): // a proxy may refuse the routes that it does not know
		if tagged, tagErr := r.readReferrers(ctx, desc, limit, false); len(tagged) > 0 {
			all, err = tagged, tagErr
		}
	}
	return all, r.explainReferrers(ctx, desc, err)
}

func (r *Repository) explainReferrers(ctx context.Context, desc ocispec.Descriptor, err error) error {
	switch op := "list the referrers of " + desc.Digest.String(); {
	case err == nil || ctx.Err() != nil:
		return err
	case isAnswer(err) || retry.Transient(err):
		return r.Explain(op, err)
	default:
		return r.wrongContent(op, err)
	}
}

// AwaitListed calls isListed, which lists referrers, until it finds one that was just pushed. It
// gives up after 90 s: Quay caches the list for 60 s (manifest_referrers_cache_ttl).
func (r *Repository) AwaitListed(ctx context.Context, isListed func() (bool, error)) (bool, error) {
	pauses := retry.Policy{Base: 100 * time.Millisecond, Max: 5 * time.Second}
	end := time.Now().Add(90 * time.Second)
	for try := 0; ; try++ {
		listed, err := isListed()
		if listed || err != nil || r.listsByTag.Load() || time.Now().After(end) {
			return listed, err
		}
		if err := retry.Sleep(ctx, pauses.Pause(try)); err != nil {
			return false, err
		}
	}
}

// readReferrers reads either the API or the fallback tag. After an error, it returns the earlier pages.
func (r *Repository) readReferrers(
	ctx context.Context, desc ocispec.Descriptor, limit int, byAPI bool,
) ([]ocispec.Descriptor, error) {
	client := &remote.Repository{
		Client: r.Client, Reference: r.Reference, PlainHTTP: r.PlainHTTP, ReferrerListMaxPages: maxReferrerPages,
	}
	_ = client.SetReferrersCapability(byAPI) // only a second call can fail
	var all []ocispec.Descriptor
	size := 0
	err := client.Referrers(ctx, desc, "", func(page []ocispec.Descriptor) error {
		if all = append(all, page...); len(all) > limit {
			return fmt.Errorf("%w: there are more than %d", ErrTooManyReferrers, limit)
		}
		raw, err := json.Marshal(page)
		if size += len(raw); size > maxReferrerBytes {
			return fmt.Errorf("%w: it has more than %d bytes", ErrTooManyReferrers, maxReferrerBytes)
		}
		return err
	})
	return all, err
}

// isAnswer reports whether err is a registry's refusal, or says that there was no answer. It is false if an answer
// had wrong content.
func isAnswer(err error) bool {
	_, unsent := errors.AsType[*url.Error](err)
	_, noLogin := errors.AsType[*LoginError](err)
	return unsent || noLogin || StatusOf(err) != 0
}

// orasClient sends the requests that oras-go makes by itself, such as those for lists of referrers. oras-go believes
// the header of an answer, so orasClient replaces it by what the content says. Otherwise an index with a generic
// Content-Type would count as an empty list, and a copy would lose the image's signatures.
type orasClient struct{ repo *Repository }

// Do implements oras-go's remote.Client.
func (c orasClient) Do(req *http.Request) (*http.Response, error) {
	resp, err := c.repo.logins.Do(req)
	folder, reference := path.Split(req.URL.Path)
	kind := path.Base(folder)
	if err != nil || req.Method != http.MethodGet || kind != "manifests" && kind != "referrers" {
		return resp, err
	}
	if c.repo.hidesMissingTag(req.Context(), reference, resp.StatusCode) {
		resp.StatusCode = http.StatusNotFound
	}
	if resp.StatusCode != http.StatusOK {
		return resp, nil
	}
	defer resp.Body.Close()
	raw, err := stream.ReadAll(resp.Body, maxManifest)
	if err != nil {
		return nil, err
	}
	if kind == "referrers" { // the digest in the path is that of the subject
		reference = ""
		resp.Header.Del(digestHeader)
	}
	switch m, err := parseManifest(reference, resp.Header, raw); {
	case errors.Is(err, stream.ErrJSONLimit):
		return nil, err
	case err == nil && reference == sigformat.ListTag(m.Digest): // it takes this tag for the digest
		resp.StatusCode = http.StatusNotFound
	case err == nil: // otherwise oras-go judges the answer
		resp.Header.Set("Content-Type", m.MediaType)
		resp.Header.Set(digestHeader, m.Digest.String())
	}
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(raw)), int64(len(raw))
	return resp, nil
}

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

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/stream/jsonlimit"
)

// maxReferrerPages is the maximum number of pages in a list of referrers. A hostile registry could send pages for ever.
const maxReferrerPages = 128

// maxReferrerBytes limits the entries of all pages together. The annotations of one entry could fill a page.
const maxReferrerBytes = 8 << 20

// ErrTooManyReferrers means that a list of referrers has too many entries or bytes.
var ErrTooManyReferrers = errors.New("the list is too long")

// ListReferrers returns the manifests whose subject is desc. It is an error if there are more than limit. If the
// registry does not have the referrers API, it reads the fallback tag (distribution-spec, "Referrers Tag Schema"). A
// repository or a subject that does not exist has no referrers.
//
// The registry may return wrong manifests, so the caller has to check their subjects. Errors are of type *Error, or
// say what the registry sent instead.
func (r *Repository) ListReferrers(ctx context.Context, desc ocispec.Descriptor, limit int) ([]ocispec.Descriptor, error) {
	return r.listReferrersWith(ctx, r.Repository, desc, limit)
}

// ListReferrersAfresh is ListReferrers for a client that lives long. oras-go concludes from the first answer whether
// the registry has the referrers API. So one stray answer of a proxy would hide all referrers for ever.
func (r *Repository) ListReferrersAfresh(
	ctx context.Context, desc ocispec.Descriptor, limit int,
) ([]ocispec.Descriptor, error) {
	return r.listReferrersWith(ctx, &remote.Repository{
		Client: r.Client, Reference: r.Reference, PlainHTTP: r.PlainHTTP, ReferrerListMaxPages: maxReferrerPages,
	}, desc, limit)
}

func (r *Repository) listReferrersWith(
	ctx context.Context, client *remote.Repository, desc ocispec.Descriptor, limit int,
) ([]ocispec.Descriptor, error) {
	op := "list the referrers of " + desc.Digest.String()
	all, err := listReferrers(ctx, client, desc, limit)
	if refused, ok := errors.AsType[*errcode.ErrorResponse](err); ok && meansNoReferrersAPI(refused.StatusCode) &&
		client.SetReferrersCapability(false) == nil {
		all, err = listReferrers(ctx, client, desc, limit)
	}
	switch refused, ok := errors.AsType[*errcode.ErrorResponse](err); {
	case err == nil || ctx.Err() != nil:
		return all, err
	case ok && refused.StatusCode == http.StatusNotFound:
		return nil, nil
	case ok && r.IsMirror() && refused.StatusCode == http.StatusUnprocessableEntity: // it does not pass on a flood
		return nil, r.wrongContent(op, ErrTooManyReferrers)
	case isAnswer(err) || retry.Transient(err):
		return nil, r.Explain(op, err)
	}
	return nil, r.wrongContent(op, err)
}

func listReferrers(
	ctx context.Context, client *remote.Repository, desc ocispec.Descriptor, limit int,
) ([]ocispec.Descriptor, error) {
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

// orasClient sends the requests that oras-go makes by itself, such as those for lists of referrers. oras-go believes
// the header of an answer, so orasClient replaces it by what the content says. Otherwise an index with a generic
// Content-Type would count as an empty list, and a copy would lose the image's signatures.
type orasClient struct{ logins remote.Client }

// Do implements oras-go's remote.Client.
func (c orasClient) Do(req *http.Request) (*http.Response, error) {
	resp, err := c.logins.Do(req)
	folder, reference := path.Split(req.URL.Path)
	kind := path.Base(folder)
	if err != nil || req.Method != http.MethodGet || resp.StatusCode != http.StatusOK ||
		kind != "manifests" && kind != "referrers" {
		return resp, err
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
	case errors.Is(err, jsonlimit.ErrLimit):
		return nil, err
	case err == nil: // otherwise oras-go judges the answer
		resp.Header.Set("Content-Type", m.MediaType)
		resp.Header.Set(digestHeader, m.Digest.String())
	}
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(raw)), int64(len(raw))
	return resp, nil
}

package registry

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/stream"
)

// Registries, their object stores and proxies get HEAD wrong in many ways. So the functions of this file believe an
// answer to HEAD only if it says all that they need. Otherwise they ask again with GET.

// BlobInfo is what a registry says about a blob.
type BlobInfo struct {
	// Size is the blob's length in bytes.
	Size int64
	// Ranges means that the registry says that it sends parts of the blob.
	Ranges bool
	// Head is the header of the answer to HEAD. It is nil if only GET gave an answer.
	Head http.Header
}

// StatBlob asks for the size of a blob. header is sent with HEAD, and may be nil.
func (r *Repository) StatBlob(ctx context.Context, d digest.Digest, header http.Header) (BlobInfo, error) {
	op := "look up " + d.String()
	head, err := r.head(ctx, "blobs/", d, header)
	info, err := r.completeBlobInfo(ctx, d, head, err)
	if err == nil && info.Size < 0 {
		err = r.wrongContent(op, errors.New("the registry does not tell its size"))
	}
	return info, r.Explain(op, err)
}

// BlobSize returns the size in bytes of a blob that the repository has.
func (r *Repository) BlobSize(ctx context.Context, d digest.Digest) (int64, error) {
	info, err := r.StatBlob(ctx, d, nil)
	return info.Size, err
}

// Exists implements content.ReadOnlyStorage. It is meant for writers, and believes a 404 to HEAD: that is the usual
// answer, and if it is wrong, the content is only sent again. Check finds out whether the content is intact.
func (r *Repository) Exists(ctx context.Context, desc ocispec.Descriptor) (bool, error) {
	var err error
	if model.IsManifest(desc.MediaType) {
		if _, err = r.head(ctx, "manifests/", desc.Digest, AcceptManifests()); r.doubtsAbsence(err) {
			_, err = r.GetManifest(ctx, desc.Digest.String())
		}
	} else if _, err = r.head(ctx, "blobs/", desc.Digest, nil); r.doubtsAbsence(err) {
		_, err = r.completeBlobInfo(ctx, desc.Digest, headAnswer{}, err)
	}
	if StatusOf(err) == http.StatusNotFound {
		return false, nil
	}
	return err == nil, r.Explain("look up "+desc.Digest.String(), err)
}

// CurrentDigest returns the digest of the manifest that a tag or digest names. If that is still the digest known, HEAD
// is usually enough. Use it for repeated checks, because registries count each GET of a manifest as a pull.
func (r *Repository) CurrentDigest(ctx context.Context, reference string, known digest.Digest) (digest.Digest, error) {
	changed, err := r.ChangedManifest(ctx, reference, known)
	switch {
	case err != nil:
		return "", err
	case changed == nil:
		return known, nil
	}
	return changed.Digest, nil
}

// ChangedManifest is GetManifest, but returns nil if HEAD shows that reference names the digest known, which may be "".
func (r *Repository) ChangedManifest(ctx context.Context, reference string, known digest.Digest) (*Manifest, error) {
	op := "resolve " + reference
	parsed, err := r.ParseReference(reference)
	if err != nil {
		return nil, r.Explain(op, err)
	}
	var headErr error
	if known != "" {
		var head headAnswer
		head, headErr = r.headPath(ctx, "manifests/"+parsed.Reference, AcceptManifests())
		if headErr == nil && head.names(parsed.Reference, known) {
			return nil, nil
		}
		if headErr != nil && !r.doubts(headErr) {
			return nil, r.Explain(op, headErr)
		}
	}
	m, err := r.GetManifest(ctx, parsed.Reference)
	if err != nil {
		return nil, r.Explain(op, afterBoth(headErr, err))
	}
	return &m, nil
}

// headAnswer is a successful answer to HEAD.
type headAnswer struct {
	header http.Header
	size   int64 // -1 if it does not say
}

// names reports whether the answer for a manifest shows that reference names d.
func (a headAnswer) names(reference string, d digest.Digest) bool {
	told := a.header.Get(digestHeader)
	return told == d.String() || told == "" && reference == d.String() && model.IsManifest(contentType(a.header))
}

// head sends HEAD for a digest. folder is "blobs/" or "manifests/".
func (r *Repository) head(ctx context.Context, folder string, d digest.Digest, header http.Header) (headAnswer, error) {
	if err := d.Validate(); err != nil {
		return headAnswer{}, fmt.Errorf("%w: %w", errdef.ErrInvalidDigest, err)
	}
	return r.headPath(ctx, folder+d.String(), header)
}

func (r *Repository) headPath(ctx context.Context, path string, header http.Header) (headAnswer, error) {
	resp, err := r.Request(ctx, http.MethodHead, path, header)
	if err != nil {
		return headAnswer{}, err
	}
	resp.Body.Close()
	return headAnswer{resp.Header, stream.RangeSize(resp)}, nil
}

// doubts reports whether GET may get another answer than the HEAD that failed with err:
//   - object stores answer 403, because the address to which the registry redirects is signed for GET;
//   - proxies answer 400, 401, 403, 405 or 501 to a method that they do not expect;
//   - Harbor's proxy cache answers 404 until somebody has read the blob (goharbor/harbor#22609);
//   - Shoal's own servers explain each failure in the body, which HEAD lacks.
func (r *Repository) doubts(err error) bool {
	refused, ok := errors.AsType[*errcode.ErrorResponse](err)
	if !ok || refused.Method != http.MethodHead { // no answer, or that of the server for tokens
		return false
	}
	return !retry.TransientStatus(refused.StatusCode) || r.IsMirror() || r.help.Name != ""
}

// doubtsAbsence is doubts, except for status 404.
func (r *Repository) doubtsAbsence(err error) bool {
	return r.doubts(err) && StatusOf(err) != http.StatusNotFound
}

// afterBoth returns the error that counts if GET has failed, too. headErr may be nil. A registry's refusal of HEAD
// stands unless GET is refused with a reason of its own. Otherwise a revoked right would look like a registry that is
// down, during which mirrors and nodes go by its earlier answers.
func afterBoth(headErr, getErr error) error {
	if deniesAccess(headErr) && !IsRefusal(StatusOf(getErr)) && !retry.Ended(getErr) {
		return headErr
	}
	return getErr
}

// deniesAccess reports whether err is a refusal by the registry itself, and not by its object store.
func deniesAccess(err error) bool { return IsRefusal(StatusOf(err)) && RedirectedTo(err) == "" }

// completeBlobInfo returns what the answer to HEAD says about a blob, or else what a GET of its first byte says. The
// size is -1 if neither tells it.
func (r *Repository) completeBlobInfo(ctx context.Context, d digest.Digest, head headAnswer, headErr error) (BlobInfo, error) {
	switch {
	case headErr != nil && !r.doubts(headErr):
		return BlobInfo{}, headErr
	case headErr == nil && (head.size > 0 || head.size == 0 && d == d.Algorithm().FromBytes(nil)):
		// Some proxies tell the length of the empty body of the answer (getnora-io/nora#337).
		return BlobInfo{Size: head.size, Ranges: acceptsRanges(head.header), Head: head.header}, nil
	}
	resp, err := r.getPart(ctx, d, FirstByte())
	switch {
	case err != nil && StatusOf(headErr) == http.StatusNotFound: // a proxy cache may be failing to fetch it
		return BlobInfo{}, err
	case err != nil:
		return BlobInfo{}, afterBoth(headErr, err)
	}
	defer resp.Body.Close()
	if deniesAccess(headErr) && isWebPage(resp.Header) { // a page for logging in
		return BlobInfo{}, headErr
	}
	isPart := !stream.IsWholeRange(resp)
	if isPart {
		_, _ = resp.Body.Read(make([]byte, 2)) // the connection is kept only if the body was read to its end
	}
	return BlobInfo{Size: stream.RangeSize(resp), Ranges: isPart, Head: head.header}, nil
}

// getPart requests the range in header, which may be nil. If the registry refuses that range, or any range, it requests
// the whole blob, whose header tells the size as well. The caller need not read the body to its end.
func (r *Repository) getPart(ctx context.Context, d digest.Digest, header http.Header) (*http.Response, error) {
	resp, err := r.Request(ctx, http.MethodGet, "blobs/"+d.String(), header)
	if header != nil && Classify(err) == Rejected {
		return r.Request(ctx, http.MethodGet, "blobs/"+d.String(), nil)
	}
	return resp, err
}

func acceptsRanges(header http.Header) bool {
	return strings.EqualFold(header.Get("Accept-Ranges"), "bytes")
}

package registry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// An upload is identified by its location, a URL that changes with every answer of the registry. A caller that saves
// the location can continue the upload after a restart.

// Upload is what a registry has said about an upload.
type Upload struct {
	Location string
	// Size is how many bytes the registry has, or -1 if it does not say.
	Size int64
	// MinChunk is the length that each chunk but the last must have, or 0.
	MinChunk int64
}

// OpenUpload begins the upload of a blob. Its digest is not needed yet.
func (r *Repository) OpenUpload(ctx context.Context) (Upload, error) {
	resp, err := r.sendUpload(ctx, http.MethodPost, r.URL("blobs/uploads/"))
	if err != nil {
		return Upload{}, r.Explain("start an upload", err)
	}
	var u Upload
	u.MinChunk, _ = pullapi.ParseOffset(resp.Header.Get("Oci-Chunk-Min-Length"))
	u.Location, err = r.nextLocation(resp, "")
	return u, r.Explain("start an upload", err)
}

// StartUpload implements publish.Uploader.
func (r *Repository) StartUpload(ctx context.Context) (location string, err error) {
	u, err := r.OpenUpload(ctx)
	return u.Location, err
}

// MountBlob adds a blob to this repository without copying it. The parameter from names another repository of the same
// registry that has the blob. mounted is false if the registry cannot do that: it may not support mounting, the other
// repository may lack the blob, or the credentials may not read it.
func (r *Repository) MountBlob(ctx context.Context, d digest.Digest, from string) (mounted bool, err error) {
	op := fmt.Sprintf("mount blob %s from %s", d, from)
	source := r.Reference
	source.Repository = from
	ctx = auth.AppendRepositoryScope(ctx, source, auth.ActionPull)
	query := url.Values{"mount": {d.String()}, "from": {from}}
	resp, err := r.sendUpload(ctx, http.MethodPost, r.URL("blobs/uploads/?"+query.Encode()))
	if refused, ok := errors.AsType[*errcode.ErrorResponse](err); ok && !retry.TransientStatus(refused.StatusCode) {
		return false, nil
	}
	if err != nil {
		return false, r.Explain(op, err)
	}
	if resp.StatusCode == http.StatusCreated {
		return true, nil
	}
	// The registry has started an upload instead (distribution-spec, "Mounting a blob from another repository").
	// Without a cancel, the upload would use space until the registry cleans up.
	location, err := r.nextLocation(resp, "")
	if err != nil {
		return false, r.Explain(op, err)
	}
	_ = r.CancelUpload(ctx, location) // not every registry lets uploads be cancelled
	return false, ctx.Err()
}

// UploadStatus returns how many bytes of an upload the registry has. The error wraps errdef.ErrNotFound if the
// registry does not know the upload, or no longer knows it.
func (r *Repository) UploadStatus(ctx context.Context, location string) (next string, offset int64, err error) {
	if err := r.checkLocation(location); err != nil {
		return "", 0, err
	}
	resp, err := r.sendUpload(ctx, http.MethodGet, location)
	if err != nil {
		return "", 0, r.Explain("ask for an upload's state", lostUpload(err))
	}
	offset, err = parseRange(resp.Header.Get("Range"))
	if err != nil {
		return "", 0, r.Explain("ask for an upload's state", err)
	}
	next, err = r.nextLocation(resp, location)
	return next, offset, r.Explain("ask for an upload's state", err)
}

// Part is the body of one request of an upload.
type Part struct {
	// Body has Length bytes, from Offset in the blob on. Length may be -1 if Whole is set.
	Body           io.Reader
	Offset, Length int64
	// Whole means that the part is the whole blob. It is sent without Content-Range, as docker does.
	Whole bool
	// Commit is the digest of the blob if the same request ends the upload.
	Commit digest.Digest
	// AskFirst lets the registry refuse the request before its body is sent. That costs a round trip.
	// Without it, a refusal may look like a broken connection.
	AskFirst bool
	// Transfer ends the request with pace.ErrSlow if its connection is slow. It may be nil.
	Transfer *pace.Transfer
}

// SendPart streams bytes to an upload. It sends one request, and neither retries it nor logs in again.
func (r *Repository) SendPart(ctx context.Context, location string, p Part) (Upload, error) {
	if err := r.checkLocation(location); err != nil {
		return Upload{}, err
	}
	req, err := r.partRequest(ctx, location, p, struct{ io.Reader }{p.Body}) // net/http must not repeat it
	if err != nil {
		return Upload{}, err
	}
	op := fmt.Sprintf("upload the bytes from %d", p.Offset)
	resp, err := r.doUpload(req)
	if err != nil || p.Commit != "" {
		return Upload{}, r.Explain(op, lostUpload(err))
	}
	var u Upload
	if u.Size, err = parseRange(resp.Header.Get("Range")); err != nil {
		u.Size = -1
	}
	u.Location, err = r.nextLocation(resp, location)
	return u, r.Explain(op, err)
}

func (r *Repository) partRequest(ctx context.Context, location string, p Part, body io.Reader) (*http.Request, error) {
	method := http.MethodPatch
	if p.Commit != "" {
		method, location = http.MethodPut, withDigest(location, p.Commit)
	}
	if p.Length == 0 {
		body = http.NoBody
	}
	req, err := r.uploadRequest(watchers{transfer: p.Transfer}.addTo(ctx), method, location, body)
	if err != nil {
		return nil, err
	}
	req.ContentLength = p.Length
	if !p.Whole {
		req.Header.Set("Content-Range", fmt.Sprintf("%d-%d", p.Offset, p.Offset+p.Length-1))
	}
	if p.AskFirst {
		req.Header.Set("Expect", "100-continue")
	}
	// oras-go may need a refused request to find its token, but a stream can be sent only once.
	if login := r.uploadLogin.Load(); login != nil {
		req.Header.Set("Authorization", *login)
	}
	return req, nil
}

// pushBlob sends a small blob in one request. Unlike in SendPart, content that is in memory is sent again after a
// failure.
func (r *Repository) pushBlob(ctx context.Context, desc ocispec.Descriptor, content io.Reader) error {
	u, err := r.OpenUpload(ctx)
	if err != nil {
		return err
	}
	req, err := r.partRequest(ctx, u.Location, Part{Length: desc.Size, Whole: true, Commit: desc.Digest}, content)
	if err == nil {
		_, err = r.doUpload(req)
	}
	return r.Explain("write "+desc.Digest.String(), err)
}

// UploadChunk implements publish.Uploader.
func (r *Repository) UploadChunk(ctx context.Context, location string, offset int64, chunk []byte) (next string, err error) {
	u, err := r.SendPart(ctx, location, Part{Body: bytes.NewReader(chunk), Offset: offset, Length: int64(len(chunk))})
	return u.Location, err
}

func withDigest(location string, d digest.Digest) string {
	separator := "?"
	if strings.Contains(location, "?") {
		separator = "&"
	}
	return location + separator + "digest=" + url.QueryEscape(d.String())
}

// CommitUpload ends an upload of size bytes. The registry checks that its digest is d.
func (r *Repository) CommitUpload(ctx context.Context, location string, d digest.Digest, size int64) error {
	if err := r.checkLocation(location); err != nil {
		return err
	}
	_, err := r.sendUpload(ctx, http.MethodPut, withDigest(location, d))
	if err == nil {
		return nil
	}
	// If the answer to a PUT was lost, the retry fails because the upload has ended. But the blob is there.
	if has, sizeErr := r.BlobSize(ctx, d); sizeErr == nil && has == size {
		return nil
	}
	return r.Explain("commit blob "+d.String(), lostUpload(err))
}

// CancelUpload removes an upload from the registry.
func (r *Repository) CancelUpload(ctx context.Context, location string) error {
	if err := r.checkLocation(location); err != nil {
		return err
	}
	_, err := r.sendUpload(ctx, http.MethodDelete, location)
	return r.Explain("cancel an upload", err)
}

// sendUpload sends a request of an upload that has no body. The answer's body is closed already.
func (r *Repository) sendUpload(ctx context.Context, method, location string) (*http.Response, error) {
	req, err := r.uploadRequest(ctx, method, location, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := r.doUpload(req)
	if err != nil {
		return nil, err
	}
	if login := resp.Request.Header.Get("Authorization"); login != "" {
		r.uploadLogin.Store(&login)
	}
	return resp, nil
}

func (r *Repository) uploadRequest(ctx context.Context, method, location string, body io.Reader) (*http.Request, error) {
	ctx = auth.AppendRepositoryScope(ctx, r.Reference, auth.ActionPull, auth.ActionPush)
	req, err := http.NewRequestWithContext(ctx, method, location, body)
	if err == nil && (method == http.MethodPatch || method == http.MethodPut) {
		req.Header.Set("Content-Type", "application/octet-stream")
	}
	return req, err
}

func (r *Repository) doUpload(req *http.Request) (*http.Response, error) {
	resp, err := r.logins.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		return nil, ReadError(resp)
	}
	return resp, nil
}

// nextLocation returns the location in an answer. If the answer has none, it returns old.
func (r *Repository) nextLocation(resp *http.Response, old string) (string, error) {
	if resp.Header.Get("Location") == "" && old != "" {
		return old, nil
	}
	u, err := resp.Location()
	if err != nil {
		return "", r.wrongContent("upload", fmt.Errorf("the registry does not say where the upload continues: %w", err))
	}
	// A registry behind a proxy may not know how clients reach it: the proxy terminates TLS, or passes the Host header
	// on without its port (distribution/distribution#2862).
	base := resp.Request.URL
	defaultPort := u.Port() == "" || u.Port() == map[string]string{"http": "80", "https": "443"}[u.Scheme]
	if strings.EqualFold(u.Hostname(), base.Hostname()) && (defaultPort || u.Scheme == "http" && base.Scheme == "https") {
		u.Scheme, u.Host = base.Scheme, base.Host
	}
	location := u.String()
	return location, r.checkLocation(location)
}

const otherPlace = "the registry sends it to another place, %s://%s, which must not get the credentials; " +
	"push to that address if it is the same registry, or let the proxy before the registry pass on the client's " +
	"Host header and X-Forwarded-Proto, or let the registry send relative addresses (distribution: http.relativeurls)"

// checkLocation returns an error if a location is not at the registry itself: its host would get the credentials.
func (r *Repository) checkLocation(location string) error {
	u, err := url.Parse(location)
	if err != nil {
		return fmt.Errorf("upload location: %w", err)
	}
	registry, err := url.Parse(r.URL(""))
	if err != nil {
		return err
	}
	if u.Scheme != registry.Scheme || !strings.EqualFold(u.Host, registry.Host) {
		return r.wrongContent("upload", fmt.Errorf(otherPlace, u.Scheme, u.Host))
	}
	return nil
}

// errUnknownUpload means that an upload cannot be continued.
var errUnknownUpload = fmt.Errorf("upload %w", errdef.ErrNotFound)

// lostUpload adds errUnknownUpload to the errors by which registries say so.
func lostUpload(err error) error {
	if class := Classify(err); class == Missing || class == WrongDigest {
		return fmt.Errorf("%w (%w)", errUnknownUpload, err)
	}
	return err
}

// parseRange returns how many bytes an upload has, from a Range header. "0-99" means 100 bytes. "0-0" means none: the
// distribution registry sends this value before the first chunk.
func parseRange(value string) (int64, error) {
	_, last, ok := strings.Cut(strings.TrimPrefix(value, "bytes="), "-")
	n, err := strconv.ParseInt(last, 10, 64)
	switch {
	case !ok || err != nil || n < 0 || n == math.MaxInt64:
		return 0, fmt.Errorf("the registry answers the range %q: %w", value, errWrongContent)
	case n == 0:
		return 0, nil
	}
	return n + 1, nil
}

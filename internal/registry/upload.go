package registry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/retry"
)

// An upload is identified by its location, a URL that changes with every answer of the registry. A caller that saves
// the location can continue the upload after a restart.

// StartUpload begins the upload of a blob. Its digest is not needed yet.
func (r *Repository) StartUpload(ctx context.Context) (location string, err error) {
	resp, err := r.sendUpload(ctx, http.MethodPost, r.URL("blobs/uploads/"), nil, nil)
	if err != nil {
		return "", r.explain("start an upload", err)
	}
	location, err = r.nextLocation(resp, "")
	return location, r.explain("start an upload", err)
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
	resp, err := r.sendUpload(ctx, http.MethodPost, r.URL("blobs/uploads/?"+query.Encode()), nil, nil)
	if refused, ok := errors.AsType[*errcode.ErrorResponse](err); ok && !retry.TransientStatus(refused.StatusCode) {
		return false, nil
	}
	if err != nil {
		return false, r.explain(op, err)
	}
	if resp.StatusCode == http.StatusCreated {
		return true, nil
	}
	// The registry has started an upload instead (distribution-spec, "Mounting a blob from another repository").
	// Without a cancel, the upload would use space until the registry cleans up.
	location, err := r.nextLocation(resp, "")
	if err != nil {
		return false, r.explain(op, err)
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
	resp, err := r.sendUpload(ctx, http.MethodGet, location, nil, nil)
	if err != nil {
		return "", 0, r.explain("ask for an upload's state", lostUpload(err))
	}
	offset, err = parseRange(resp.Header.Get("Range"))
	if err != nil {
		return "", 0, r.explain("ask for an upload's state", err)
	}
	next, err = r.nextLocation(resp, location)
	return next, offset, r.explain("ask for an upload's state", err)
}

// UploadChunk adds a chunk to an upload. offset is the position of the chunk in the blob. It returns the next location.
// If the registry or the connection fails, it asks how many bytes have arrived and sends the rest, up to Retry.Tries
// times. The error wraps errdef.ErrNotFound if the registry no longer knows the upload, or has lost earlier bytes. In
// that case, the caller has to start over with StartUpload.
func (r *Repository) UploadChunk(ctx context.Context, location string, offset int64, chunk []byte) (next string, err error) {
	if err := r.checkLocation(location); err != nil {
		return "", err
	}
	op := fmt.Sprintf("upload the bytes from %d", offset)
	end := offset + int64(len(chunk))
	for try := 0; ; try++ {
		next, wait, err := r.patch(ctx, location, offset, chunk)
		if err == nil {
			return next, nil
		}
		// Status 416 means that the registry expects a different offset. UploadStatus returns that offset.
		if !isUploadRetryable(err) || try+1 >= r.retry.Tries {
			return "", r.explain(op, lostUpload(err))
		}
		if wait < 0 {
			wait = r.retry.Pause(try)
		}
		if err := r.pause(ctx, err, wait); err != nil {
			return "", err
		}
		at := int64(0)
		location, at, err = r.UploadStatus(ctx, location)
		switch {
		case err != nil:
			return "", err
		case at == end:
			return location, nil
		case at < offset || at > end:
			return "", r.explain(op, fmt.Errorf("the registry is at byte %d of the upload: %w", at, errdef.ErrNotFound))
		}
		chunk = chunk[at-offset:]
		offset = at
	}
}

// patch sends a chunk once. wait is the pause that the registry asks for with Retry-After, or -1.
func (r *Repository) patch(ctx context.Context, location string, offset int64, chunk []byte) (next string, wait time.Duration, err error) {
	// 8 MiB in 5 minutes are 28 KB/s. A slower chunk is stuck.
	ctx, cancel := context.WithTimeoutCause(ctx, 5*time.Minute, errStalled)
	defer cancel()
	header := http.Header{"Content-Range": {fmt.Sprintf("%d-%d", offset, offset+int64(len(chunk))-1)}}
	resp, err := r.sendUpload(ctx, http.MethodPatch, location, header, chunk)
	if err != nil {
		wait = -1
		if throttled, ok := errors.AsType[*retryAfterError](err); ok {
			wait = min(throttled.after, r.retry.Max)
		}
		if errors.Is(context.Cause(ctx), errStalled) {
			err = errStalled
		}
		return "", wait, err
	}
	// Some registries accept only a part of the chunk. The header Range says how much (distribution-spec).
	if value := resp.Header.Get("Range"); value != "" {
		if got, err := parseRange(value); err == nil && max(got, 1) != offset+int64(len(chunk)) { // "0-0" can also mean one byte
			return "", 0, errPartial
		}
	}
	next, err = r.nextLocation(resp, location)
	return next, 0, err
}

var errPartial = errors.New("the registry took a part of the chunk")

// isUploadRetryable reports whether the rest of a chunk can be sent after err.
func isUploadRetryable(err error) bool {
	if refused, ok := errors.AsType[*errcode.ErrorResponse](err); ok {
		return retry.TransientStatus(refused.StatusCode) || refused.StatusCode == http.StatusRequestedRangeNotSatisfiable
	}
	return errors.Is(err, errPartial) || errors.Is(err, errStalled) || retry.Transient(err)
}

// CommitUpload ends an upload of size bytes. The registry checks that its digest is d.
func (r *Repository) CommitUpload(ctx context.Context, location string, d digest.Digest, size int64) error {
	if err := r.checkLocation(location); err != nil {
		return err
	}
	u, err := url.Parse(location)
	if err != nil {
		return err
	}
	query := u.Query()
	query.Set("digest", d.String())
	u.RawQuery = query.Encode()
	_, err = r.sendUpload(ctx, http.MethodPut, u.String(), nil, nil)
	if err == nil {
		return nil
	}
	// If the answer to a PUT was lost, the retry fails because the upload has ended. But the blob is there.
	if ok, existsErr := r.Repository.Blobs().Exists(ctx, ocispec.Descriptor{Digest: d, Size: size}); existsErr == nil && ok {
		return nil
	}
	return r.explain("commit blob "+d.String(), lostUpload(err))
}

// CancelUpload removes an upload from the registry.
func (r *Repository) CancelUpload(ctx context.Context, location string) error {
	if err := r.checkLocation(location); err != nil {
		return err
	}
	_, err := r.sendUpload(ctx, http.MethodDelete, location, nil, nil)
	return r.explain("cancel an upload", err)
}

// retryAfterError is a registry's error with its Retry-After header.
type retryAfterError struct {
	error
	after time.Duration
}

// Unwrap returns the registry's error.
func (e *retryAfterError) Unwrap() error { return e.error }

// sendUpload sends a request of an upload. The answer's body is closed already.
func (r *Repository) sendUpload(ctx context.Context, method, location string, header http.Header, body []byte) (*http.Response, error) {
	ctx = auth.AppendRepositoryScope(ctx, r.Reference, auth.ActionPull, auth.ActionPush)
	req, err := http.NewRequestWithContext(ctx, method, location, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	if method == http.MethodPatch || method == http.MethodPut {
		req.Header.Set("Content-Type", "application/octet-stream")
	}
	resp, err := r.Client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		err := ReadError(resp)
		if after, ok := retry.After(resp.Header.Get("Retry-After"), time.Now()); ok {
			err = &retryAfterError{err, after}
		}
		return nil, err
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
		return "", fmt.Errorf("the registry does not say where the upload continues: %w", err)
	}
	base := resp.Request.URL
	if u.Hostname() == base.Hostname() && u.Scheme == "http" && base.Scheme == "https" {
		// Behind a proxy that terminates TLS, a registry does not know that clients use HTTPS.
		u.Scheme, u.Host = base.Scheme, base.Host
	}
	if u.Port() == "" && base.Port() == "443" && u.Hostname() == base.Hostname() {
		u.Host = base.Host
	}
	location := u.String()
	return location, r.checkLocation(location)
}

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
		return fmt.Errorf("registry %s sends the upload to another place, %s://%s: refused, it would get the credentials", registry.Host, u.Scheme, u.Host)
	}
	return nil
}

// lostUpload adds errdef.ErrNotFound to the errors by which registries say that they do not know an upload.
func lostUpload(err error) error {
	refused, ok := errors.AsType[*errcode.ErrorResponse](err)
	if !ok {
		return err
	}
	lost := refused.StatusCode == http.StatusNotFound || refused.StatusCode == http.StatusRequestedRangeNotSatisfiable ||
		refused.StatusCode == http.StatusGone
	for _, e := range refused.Errors {
		switch e.Code {
		case errcode.ErrorCodeBlobUploadUnknown, errcode.ErrorCodeBlobUploadInvalid, errcode.ErrorCodeDigestInvalid:
			lost = true
		}
	}
	if lost {
		return fmt.Errorf("%w (%w)", errdef.ErrNotFound, err)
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

package registry

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"

	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/retry"
)

// Retry says how often requests are retried, and how long the pauses are.
type Retry = retry.Policy

// DefaultRetry is retry.Default.
func DefaultRetry() Retry { return retry.Default() }

// Retrying says that a request failed, and will be retried after a pause.
type Retrying struct {
	// Registry is host[:port].
	Registry string
	// Cause says what happened. It continues a sentence that begins with the registry: "returned 429".
	Cause string
	Wait  time.Duration
}

// String returns text such as "reg.example.com returned 429, retrying in 2.0 s".
func (r Retrying) String() string {
	digits := 0
	if r.Wait < 10*time.Second {
		digits = 1
	}
	return fmt.Sprintf("%s %s, retrying in %.*f s", r.Registry, r.Cause, digits, r.Wait.Seconds())
}

// causeOf returns Retrying.Cause for an error.
func causeOf(err error) string {
	refused, isRefused := errors.AsType[*errcode.ErrorResponse](err)
	_, atProxy := errors.AsType[*egress.ProxyError](err)
	switch {
	case atProxy:
		return "is not reached through the proxy"
	case errors.Is(err, errUnknownUpload):
		return "lost an upload"
	case isRefused:
		return fmt.Sprintf("returned %d", refused.StatusCode)
	case errors.Is(err, syscall.ECONNREFUSED):
		return "refuses connections"
	case errors.Is(err, errStalled):
		return "sent nothing for too long"
	case timedOut(err):
		return "does not answer"
	}
	return "broke the connection"
}

// Attempts is the retry loop for requests to this repository.
func (r *Repository) Attempts(ctx context.Context) iter.Seq[*retry.Attempt] {
	return r.retry.Attempts(ctx)
}

// WillRetry reports that an attempt has failed with err, and that another one follows. It sets the
// pause that the registry has asked for.
func (r *Repository) WillRetry(attempt *retry.Attempt, err error) {
	if asked, ok := RetryAfter(err); ok {
		attempt.SetPause(asked)
	}
	if r.retrying != nil {
		r.retrying(Retrying{r.Reference.Registry, causeOf(err), attempt.Pause()})
	}
}

// retryAfterError is a registry's error with its Retry-After header.
type retryAfterError struct {
	error
	after time.Duration
}

// Unwrap returns the registry's error.
func (e *retryAfterError) Unwrap() error { return e.error }

func withRetryAfter(err error, header http.Header) error {
	if after, ok := retry.After(header.Get("Retry-After"), time.Now()); ok {
		return &retryAfterError{err, after}
	}
	return err
}

// RetryAfter returns the pause that the registry has asked for together with err.
func RetryAfter(err error) (time.Duration, bool) {
	if e, ok := errors.AsType[*retryAfterError](err); ok {
		return e.after, true
	}
	return 0, false
}

// retryTransport repeats requests after temporary failures, unless their body is a stream.
type retryTransport struct {
	repo     *Repository
	answered atomic.Bool // the registry has answered at least once
}

// firstTries is the maximum number of tries if the registry has never answered. Its address may be wrong.
const firstTries = 4

// RoundTrip implements http.RoundTripper.
func (t *retryTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, tries := req.Context(), 0
	for attempt := range t.repo.Attempts(ctx) {
		tries++
		resp, err := t.repo.base.RoundTrip(req)
		temporary := retry.Transient(err) && (t.answered.Load() || tries < firstTries)
		if err == nil {
			t.answered.Store(true)
			temporary = retry.TransientStatus(resp.StatusCode)
			if isOverloaded(req, resp.StatusCode, tries) {
				t.repo.noteThrottled(req)
			}
		}
		if !temporary || attempt.Last() {
			return resp, err
		}
		again, ok := rewind(req)
		if !ok {
			return resp, err
		}
		if err == nil {
			err = withRetryAfter(parseError(resp, nil), resp.Header)
			resp.Body.Close()
		}
		t.repo.WillRetry(attempt, err)
		req = again
	}
	return nil, ctx.Err()
}

// isOverloaded reports whether an answer asks for fewer requests. Proxies and object stores say that
// with 503, but also send it now and then for no reason. An upload has no second try to tell.
func isOverloaded(req *http.Request, status, tries int) bool {
	if status == http.StatusServiceUnavailable {
		return tries > 1 || isUpload(req)
	}
	return status == http.StatusTooManyRequests
}

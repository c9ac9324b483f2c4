package bucket

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// Error is a failed request, with a text that tells the user what to do. It contains no
// credentials.
type Error struct {
	// Object is "oss://bucket/key at endpoint". The key may be that of a folder.
	Object string
	// Status is the HTTP status, or 0 if there was no answer. Code and RequestID come from the
	// store.
	Status          int
	Code, RequestID string
	// Tries is the number of requests.
	Tries int

	address string // where the request went
	advice  string
	err     error // source.ErrChanged, or the error of the connection
	// temporary is the result of IsTemporary for the last try.
	temporary bool
}

// Error implements error.
func (e *Error) Error() string {
	var about []string
	if e.Status != 0 {
		about = append(about, strings.TrimSpace(fmt.Sprintf("status %d %s", e.Status, e.Code)))
	}
	if e.RequestID != "" {
		about = append(about, "request "+e.RequestID)
	}
	if e.Tries > 1 {
		about = append(about, fmt.Sprintf("%d tries", e.Tries))
	}
	text := e.Object + ": " + e.advice
	if len(about) > 0 {
		text += " (" + strings.Join(about, ", ") + ")"
	}
	return egress.Mention(text, e.address)
}

// Unwrap returns source.ErrChanged or the error of the connection, if one of them caused the failure.
func (e *Error) Unwrap() error { return e.err }

// MayPass reports whether the store did not answer, failed, or limited the rate.
func (e *Error) MayPass() bool { return e.temporary }

// LoginMayHelp reports whether the store has refused the credentials, or a request without any.
func (e *Error) LoginMayHelp() bool {
	return e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
}

// storeErrors implements remote.Errors.
type storeErrors struct{ *Source }

// IsTemporary implements remote.Errors.
func (storeErrors) IsTemporary(err error) (retryAfter string, ok bool) {
	if refused, ok := errors.AsType[*Refusal](err); ok {
		return refused.RetryAfter, retry.TransientStatus(refused.Status)
	}
	return "", errors.Is(err, remote.ErrStalled) || retry.Transient(err)
}

// Explain implements remote.Errors. It returns an *Error, or a *CredentialsError.
func (s storeErrors) Explain(key string, tries int, err error) error {
	if wrong, ok := errors.AsType[*CredentialsError](err); ok {
		return wrong
	}
	e := &Error{Object: s.objectName(key), Tries: tries, address: s.store.Endpoint}
	_, e.temporary = s.IsTemporary(err)
	refused, ok := errors.AsType[*Refusal](err)
	switch {
	case ok:
		e.Status, e.Code, e.RequestID = refused.Status, refused.Code, refused.RequestID
		if e.advice = s.advice(key, refused); e.advice == "" {
			e.err = source.ErrChanged
			e.advice = e.err.Error()
		}
	case errors.Is(err, source.ErrChanged):
		e.err = source.ErrChanged
		e.advice = e.err.Error()
	case errors.Is(err, remote.ErrStalled):
		e.advice = fmt.Sprintf("no byte came for %v: check the network, then try again", s.cfg.Stall)
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		e.err = io.ErrUnexpectedEOF
		e.advice = "the answer broke off again and again before its end: check the network and any proxy on the way, then try again"
	default:
		if inner, ok := errors.AsType[*url.Error](err); ok {
			e.err, e.address = inner.Err, inner.URL
			e.advice = remote.ConnectionAdvice(inner.Err,
				"the endpoint (internal ones can only be reached from their region's VPC), the network and the certificate")
			break
		}
		e.err = err
		e.advice = err.Error()
	}
	return e
}

// advices tell the user what to do, by the code of the refusal. OSS uses most codes of S3.
var advices = map[string]string{
	"NoSuchBucket": "there is no such bucket here: check its name, and that the endpoint is that of its region",
	// The object was listed before, so it has changed since then.
	"NoSuchKey": "", "PreconditionFailed": "", "InvalidRange": "",
	"InvalidAccessKeyId":     "the store does not know this access key ID (or knows it only with its session token): put one that is valid and enabled into the credentials",
	"SignatureDoesNotMatch":  "the access key secret does not fit the access key ID: check the credentials",
	"SecurityTokenExpired":   expired,
	"ExpiredToken":           expired,
	"InvalidSecurityToken":   otherToken,
	"InvalidSecurityTokenId": otherToken,
	"InvalidToken":           otherToken,
	"RequestTimeTooSkewed":   "this machine's clock differs from the store's by more than 15 minutes: set it (NTP)",
	"InvalidObjectState":     "the object is archived: restore it, or keep the model in a storage class that can be read at once",
}

const (
	expired    = "the session token has expired: renew the credentials"
	otherToken = "the session token does not fit the access key ID: take all three of ID, secret and token from one answer of STS"
)

// advice tells the user in one sentence what to do. It returns "" if the object has changed.
func (s *Source) advice(key string, r *Refusal) string {
	if r.Advice != "" {
		return r.Advice
	}
	if text, known := advices[r.Code]; known {
		return text
	}
	right, directory := s.store.GetRight, key == s.prefix
	if directory {
		right = s.store.ListRight
	}
	switch {
	case (r.Status == http.StatusForbidden || r.Status == http.StatusUnauthorized) && s.store.Anonymous:
		return "not everybody may read it, and no credentials were given: give those of somebody who has the right " + right
	case r.Status == http.StatusUnauthorized:
		return "the store does not accept these credentials: check that they are current, and meant for it: " + r.Message
	case r.Status == http.StatusForbidden:
		return "these credentials may not read it: grant them " + right + " on the bucket, and check that the bucket is yours"
	case r.Status == http.StatusTooManyRequests, r.Code == "SlowDown":
		return "the store limits the rate of requests: try again later, or ask for a higher limit"
	case r.Status >= 500:
		return "the store fails or is overloaded: try again later"
	case r.Status == http.StatusNotFound && !directory, r.Status == http.StatusPreconditionFailed:
		return "" // the answer to a HEAD request, which has no error document
	}
	return "the store refuses: " + r.Message
}

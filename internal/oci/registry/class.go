package registry

import (
	"errors"
	"net/http"
	"regexp"
	"slices"

	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/retry"
)

// Class says what a caller can do about a failed request.
type Class int

const (
	// Final errors stay until somebody changes something: a wrong certificate, a full registry.
	Final Class = iota
	// Temporary errors may pass: a broken connection, a server that fails.
	Temporary
	// Throttled means that the registry has not looked at the request, and wants it later.
	Throttled
	// Denied means that the login is missing, has expired, or lacks a right.
	Denied
	// Missing means that the registry does not know the image, the blob or the upload.
	Missing
	// WrongDigest means that an upload has other bytes than its digest says.
	WrongDigest
	// BlobTooLarge means that the registry takes no blob of this size, however it is sent.
	BlobTooLarge
	// Rejected means that the registry does not take the request in this form.
	Rejected
)

// sizeLimit matches the messages about a limit for whole blobs, for which the specification has no
// code. Quay, for example, uses BLOB_UPLOAD_INVALID (endpoints/v2/errors.py, LayerTooLarge).
var sizeLimit = regexp.MustCompile(`(?i)\b(blob|layer)( size)?( is)? (larger|too large|exceeds)|max.* (size of a (blob|layer)|(blob|layer) size)`)

// Classify returns the class of an error. It is Final for nil.
func Classify(err error) Class {
	switch status := StatusOf(err); {
	case status == http.StatusTooManyRequests:
		return Throttled
	case status == 0 && retry.Transient(err), retry.TransientStatus(status):
		return Temporary
	case hasDetail(err, func(e errcode.Error) bool { return sizeLimit.MatchString(e.Message) }):
		return BlobTooLarge
	case status == http.StatusUnauthorized, status == http.StatusForbidden,
		hasCode(err, errcode.ErrorCodeDenied):
		return Denied
	case status == http.StatusNotFound, status == http.StatusGone,
		hasCode(err, errcode.ErrorCodeBlobUploadUnknown, errcode.ErrorCodeManifestBlobUnknown, errcode.ErrorCodeBlobUnknown):
		return Missing
	case hasCode(err, errcode.ErrorCodeDigestInvalid):
		return WrongDigest
	case status >= 400 && status < 500, status == http.StatusNotImplemented:
		return Rejected
	}
	return Final
}

// StatusOf returns the HTTP status that err stands for, or 0 if there was no answer.
func StatusOf(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Status
	}
	if e, ok := errors.AsType[*errcode.ErrorResponse](err); ok {
		return e.StatusCode
	}
	switch {
	case errors.Is(err, errdef.ErrNotFound):
		return http.StatusNotFound
	case errors.Is(err, auth.ErrBasicCredentialNotFound):
		return http.StatusUnauthorized
	}
	return 0
}

// IsDown reports whether a status from StatusOf says that the registry could not answer the
// question. It is false for refusals.
func IsDown(status int) bool { return status == 0 || status >= 500 || retry.TransientStatus(status) }

// IsRefusal reports whether a status says that something does not exist, or not for this login.
func IsRefusal(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusForbidden || status == http.StatusNotFound
}

func hasCode(err error, codes ...string) bool {
	return hasDetail(err, func(e errcode.Error) bool { return slices.Contains(codes, e.Code) })
}

func hasDetail(err error, match func(errcode.Error) bool) bool {
	answer, ok := errors.AsType[*errcode.ErrorResponse](err)
	return ok && slices.ContainsFunc(answer.Errors, match)
}

// Unavailable reports whether err means that a registry does not answer, fails, or limits the rate. In these cases,
// asking again later may help, and earlier answers may still be right. It is false for answers such as 404, and for a
// full registry. If err joins several errors, Unavailable is true only if it is true for each of them.
func Unavailable(err error) bool {
	if many, ok := err.(interface{ Unwrap() []error }); ok {
		for _, e := range many.Unwrap() {
			if !Unavailable(e) {
				return false
			}
		}
		return len(many.Unwrap()) > 0
	}
	if e, ok := err.(*Error); ok { //nolint:errorlint // this function unwraps errors itself
		return IsDown(e.Status) && e.Status != http.StatusInsufficientStorage
	}
	if next := errors.Unwrap(err); next != nil {
		return Unavailable(next)
	}
	return false
}

// Refused reports whether err, or one of several joined errors, means that a registry does not have something, or
// denies access to it with these credentials.
func Refused(err error) bool {
	return slices.ContainsFunc(registryErrors(err), func(e *Error) bool { return IsRefusal(e.Status) })
}

// MayLackTag reports whether err can be the answer for a missing tag: some registries and proxies send 400, 401 or 403.
// Another request has to show that the repository is readable.
func MayLackTag(err error) bool {
	return IsRefusal(StatusOf(err)) || StatusOf(err) == http.StatusBadRequest
}

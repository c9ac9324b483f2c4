package registry

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Error says that a registry refused a request or failed, and what to do about it. It wraps oras-go's error
// (errdef.ErrNotFound, *errcode.ErrorResponse).
type Error struct {
	// Registry is host[:port], and Repository the name in it. Op says what the request was for.
	Registry, Repository, Op string
	// Status is the HTTP status of the answer, or 0 if there was none.
	Status int
	Err    error
	// Reserving means that the request was that of Repository.Reserve.
	Reserving bool

	blob    digest.Digest // whose read has failed, or ""
	help    Help
	name    string // see Config.Name
	mirror  bool   // the request went to a Shoal mirror
	outside string // see Repository.outside
}

// Help says how users of the program change its settings for a registry. Errors quote it.
type Help struct {
	// PlainHTTP says how to allow plain HTTP, and CA how to trust another certificate authority.
	PlainHTTP, CA string
	// ClientCert says how to give a client certificate. It continues "give one": "with --client-cert".
	ClientCert string
	// Name and NoAnswer are set for a registry of Shoal, whose refusals say what to do. Name begins its errors, and
	// NoAnswer is the advice if it cannot be reached.
	Name, NoAnswer string
}

// urlWithQuery matches URLs that have a query.
var urlWithQuery = regexp.MustCompile(`(https?://[^\s"'?]+)\?[^\s"']*`)

// HideQueries removes the queries from all URLs in a text. Registries redirect to URLs of object stores whose query
// gives everybody access to the object.
func HideQueries(text string) string { return urlWithQuery.ReplaceAllString(text, "$1") }

// Error implements error.
func (e *Error) Error() string { return HideQueries(MentionProxy(e.text(), e.outside, e.Err)) }

// MentionProxy adds the proxy that a failed request has taken to the text of its error. outside is the address of the
// registry, or "" for a component of Shoal. A token service or an object store may take another way than the registry.
func MentionProxy(text, outside string, err error) string {
	if _, isLogin := errors.AsType[*LoginError](err); isLogin || outside == "" {
		return text
	}
	if refused, ok := errors.AsType[*errcode.ErrorResponse](err); ok && refused.URL != nil {
		return egress.Mention(text, refused.URL.String())
	}
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return egress.Mention(text, failed.URL)
	}
	return egress.Mention(text, outside)
}

// explained are the statuses with which a registry of Shoal sends its own messages.
var explained = []int{
	http.StatusUnauthorized, http.StatusForbidden, http.StatusServiceUnavailable, http.StatusInsufficientStorage,
}

func (e *Error) text() string {
	if message := e.mirrorMessage(); message != "" {
		return e.Op + ": the mirror says: " + message
	}
	switch message := e.message(); {
	case e.name != "":
		return fmt.Sprintf("%s: %s: %s", e.name, e.Op, cmp.Or(message, e.Err.Error()))
	case e.help.Name != "" && certs.ClockAdvice(e.Err) != "":
		return e.help.Name + ": " + certs.ClockAdvice(e.Err)
	case e.help.Name != "" && e.Status == 0 && !wasAnswered(e.Err):
		return fmt.Sprintf("%s does not answer: %s: %v", e.help.Name, e.help.NoAnswer, e.Err)
	case e.help.Name != "" && message != "" && slices.Contains(explained, e.Status):
		return e.help.Name + ": " + message
	}
	if login, ok := errors.AsType[*LoginError](e.Err); ok {
		return fmt.Sprintf("registry %s, repository %s: %s: no login: %v", e.Registry, e.Repository, e.Op, login)
	}
	text := fmt.Sprintf("registry %s, repository %s: %s: %s", e.Registry, e.Repository, e.Op, e.advice())
	if _, isAnswer := errors.AsType[*errcode.ErrorResponse](e.Err); !isAnswer && e.Status == http.StatusNotFound {
		return text // the cause adds nothing
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](e.Err); ok && invalid.Reason == x509.Expired {
		return text // the cause calls a certificate expired that is not valid yet
	}
	return fmt.Sprintf("%s: %v", text, e.Err)
}

// Unwrap returns oras-go's error.
func (e *Error) Unwrap() error { return e.Err }

// Is makes every answer with status 404 an errdef.ErrNotFound.
func (e *Error) Is(target error) bool {
	return target == errdef.ErrNotFound && e.Status == http.StatusNotFound
}

// IsOf reports whether the error is about repository r.
func (e *Error) IsOf(r *Repository) bool {
	return e.Registry == r.Reference.Registry && e.Repository == r.Reference.Repository
}

// Unserved reports whether a mirror answered that it does not serve the registry.
func (e *Error) Unserved() bool {
	refused, ok := errors.AsType[*errcode.ErrorResponse](e.Err)
	return ok && e.mirror && e.Status == http.StatusNotFound && slices.ContainsFunc(refused.Errors, func(one errcode.Error) bool {
		return one.Code == pullapi.CodeUpstream
	})
}

func (e *Error) advice() string {
	switch {
	case Classify(e.Err) == BlobTooLarge:
		return "the registry takes no layer of this size; raise its limit, " + splitAdvice
	case errors.Is(e.Err, errUnknownUpload):
		return "the registry lost the upload; some do so after every broken connection, so check the network and the timeouts of proxies"
	case IsRefusal(e.Status) && RedirectedTo(e.Err) != "":
		return RedirectAdvice(e.Err)
	case e.Status == http.StatusUnauthorized:
		return fmt.Sprintf("the registry needs a login, or refuses the one that was used; run `docker login %s`, or configure a pull secret", e.Registry)
	case e.Status == http.StatusForbidden:
		return "these credentials may not do this; ask for the right on this repository"
	case e.Status == http.StatusNotFound:
		return "not found; check the repository's name and the tag, some registries want the repository to be created first"
	case e.Status == http.StatusTooManyRequests:
		return "the registry limits the rate; try again later or ask for a higher quota"
	case e.Status == http.StatusInsufficientStorage:
		return "the registry is full; free space in it or raise its quota"
	case e.Status == http.StatusRequestEntityTooLarge:
		return "the registry, or a proxy before it, takes no body of this size; raise its limit"
	case e.Status >= 500:
		return "the registry fails; look at its health and log, then try again"
	case e.Status == http.StatusRequestedRangeNotSatisfiable && e.blob != "":
		return "the blob is shorter than the manifest says; if it is damaged, " + RepairAdvice(e.blob)
	case e.BrokeOff() && e.blob != "" && !e.mirror:
		return brokenOffAdvice + "; if it always stops at the same byte, the blob is missing or cut short: " +
			RepairAdvice(e.blob)
	case e.Status == 0:
		return ConnectionAdvice(e.Err, e.help)
	case !e.mirror && ClientCertAdvice(e.Err, e.help) != "":
		return ClientCertAdvice(e.Err, e.help)
	default:
		return fmt.Sprintf("refused with status %d", e.Status)
	}
}

// RemedyNeeds returns the rights for the advice in the error's text.
func (e *Error) RemedyNeeds() problem.Needs {
	isOwn := e.help.Name != ""
	switch {
	case isOwn && e.Status == http.StatusInsufficientStorage:
		return problem.Helm | problem.Models
	case e.Status != 0 && e.Status < http.StatusInternalServerError:
		return 0
	case isOwn || e.mirror:
		return problem.OwnPods
	case e.Status != 0 || e.BrokeOff():
		return problem.Registry
	}
	return 0
}

// BrokeOff reports whether the registry has begun its answer, and has ended it too early.
func (e *Error) BrokeOff() bool {
	return e.Status == 0 && wasAnswered(e.Err) && (errors.Is(e.Err, io.ErrUnexpectedEOF) || errors.Is(e.Err, errShortBody))
}

// mirrorMessage returns the message in a mirror's answer. It says what is wrong, with which registry, and what to do.
// It is "" if the request did not go to a mirror.
func (e *Error) mirrorMessage() string {
	if !e.mirror {
		return ""
	}
	return e.message()
}

// message returns the first message in the answer, or "".
func (e *Error) message() string {
	refused, ok := errors.AsType[*errcode.ErrorResponse](e.Err)
	if !ok {
		return ""
	}
	for _, one := range refused.Errors {
		if one.Message != "" {
			return one.Message
		}
	}
	return ""
}

// Explain wraps an error of the registry client in an *Error. It returns err as it is if the caller's own context has
// ended.
func (r *Repository) Explain(op string, err error) error {
	return r.explain(Error{Op: op}, err)
}

// explainRead is Explain for the read of a blob.
func (r *Repository) explainRead(blob digest.Digest, err error) error {
	return r.explain(Error{Op: "read blob " + blob.String(), blob: blob}, err)
}

// explain completes an Error that describes the request.
func (r *Repository) explain(e Error, err error) error {
	if err == nil || retry.Ended(err) {
		return err
	}
	if _, known := errors.AsType[*Error](err); known {
		return err
	}
	status := StatusOf(err)
	if status == 0 && errors.Is(err, errWrongContent) {
		return err
	}
	e.Registry, e.Repository, e.Status, e.Err = r.Reference.Registry, r.Reference.Repository, status, err
	e.help, e.name, e.mirror, e.outside = r.help, r.name, r.IsMirror(), r.outside
	return &e
}

// errWrongContent marks errors about the content of an answer. Asking again does not help.
var errWrongContent = errors.New("wrong content")

// contentError says what is wrong with the content of an answer.
type contentError struct {
	where   string // the beginning of the text, or ""
	cause   error
	outside string // see Repository.outside
}

// Error implements error.
func (e *contentError) Error() string {
	return HideQueries(egress.Mention(fmt.Sprintf("%s%v: %v", e.where, errWrongContent, e.cause), e.outside))
}

// Is makes it an errWrongContent.
func (e *contentError) Is(target error) bool { return target == errWrongContent }

// Unwrap returns the cause.
func (e *contentError) Unwrap() error { return e.cause }

// wrongContent returns an error that says what is wrong with the content of an answer.
func (r *Repository) wrongContent(op string, err error) error {
	where := fmt.Sprintf("registry %s, repository %s", r.Reference.Registry, r.Reference.Repository)
	return &contentError{cmp.Or(r.name, where) + ": " + op + ": ", err, r.outside}
}

// Cause returns what went wrong in a request, without the names of registry and repository, and without the advice of
// an *Error. It is for callers that describe the failure in their own words.
func Cause(err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Err
	}
	if e, ok := errors.AsType[*contentError](err); ok {
		return &contentError{cause: e.cause}
	}
	return err
}

// IsWrongContent reports whether err is about the content of an answer, and says what is wrong with it.
func IsWrongContent(err error) bool { return errors.Is(err, errWrongContent) }

// Reason returns the text of err for users who have no access to the region's mirrors: a mirror's message, without
// the mirror's address. If no mirror was asked, it is the text of err.
func Reason(err error) string {
	if why, ok := MirrorReason(err); ok {
		return why
	}
	return err.Error()
}

// MirrorReason returns the Reason of a mirror that has failed. ok is false for other errors.
func MirrorReason(err error) (why string, ok bool) {
	var silent, brokenOff bool
	for _, e := range registryErrors(err) {
		if message := e.mirrorMessage(); message != "" {
			return message, true
		}
		if e.mirror && e.Status == 0 {
			silent, brokenOff = true, brokenOff || e.BrokeOff()
		}
	}
	switch {
	case brokenOff:
		return "the region's mirror begins to answer, and then stops", true
	case silent:
		return "the region's mirror does not answer", true
	}
	return "", false
}

var _ model.RegistryError = (*Error)(nil)

// HTTPStatus implements model.RegistryError.
func (e *Error) HTTPStatus() int { return e.Status }

// MirrorLacks implements model.RegistryError.
func (e *Error) MirrorLacks() bool { return e.mirror && e.Status != 0 && Unavailable(e) }

// registryErrors returns all errors of type *Error that err wraps or joins.
func registryErrors(err error) (found []*Error) {
	if e, ok := err.(*Error); ok { //nolint:errorlint // this function unwraps errors itself
		return []*Error{e}
	}
	if many, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range many.Unwrap() {
			found = append(found, registryErrors(one)...)
		}
		return found
	}
	if next := errors.Unwrap(err); next != nil {
		return registryErrors(next)
	}
	return nil
}

// maxErrorBody is how many bytes of a refusal are read.
const maxErrorBody = 8 << 10

// ReadError returns the error that an answer describes (distribution-spec, "Error codes").
func ReadError(resp *http.Response) error {
	raw, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // the status is enough
	err := withRetryAfter(parseError(resp, raw), resp.Header)
	if wasRedirected(resp) {
		return &redirectedError{err, resp.Request.URL.Host}
	}
	return err
}

// wasRedirected reports whether an answer comes from outside the registry's API, after a redirect.
func wasRedirected(resp *http.Response) bool {
	return resp.Request.Response != nil && !strings.HasPrefix(resp.Request.URL.Path, "/v2/")
}

// redirectedError is the error of a server to which the registry has redirected, usually an object store.
type redirectedError struct {
	error
	host string
}

// Unwrap returns the server's error.
func (e *redirectedError) Unwrap() error { return e.error }

// RedirectedTo returns host[:port] of the server that has sent err after a redirect, or "" if the registry has.
func RedirectedTo(err error) string {
	if e, ok := errors.AsType[*redirectedError](err); ok {
		return e.host
	}
	return ""
}

func parseError(resp *http.Response, body []byte) error {
	e := &errcode.ErrorResponse{Method: resp.Request.Method, URL: resp.Request.URL, StatusCode: resp.StatusCode}
	var document struct {
		Errors errcode.Errors `json:"errors"`
	}
	if json.Unmarshal(body, &document) == nil {
		e.Errors = document.Errors
	}
	return e
}

package registry

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"syscall"
	"time"

	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/retry"
)

// Error says that a registry refused a request or failed, and what to do about it. It wraps oras-go's error
// (errdef.ErrNotFound, *errcode.ErrorResponse).
type Error struct {
	// Registry is host[:port], and Repository the name in it. Op says what the request was for.
	Registry, Repository, Op string
	// Status is the HTTP status of the answer, or 0 if there was none.
	Status int
	Err    error

	help   Help
	name   string // see Config.Name
	mirror bool   // the request went to a Shoal mirror
}

// Help says how users of the program change its settings for a registry. Errors quote it.
type Help struct {
	// PlainHTTP says how to allow plain HTTP, and CA how to trust another certificate authority.
	PlainHTTP, CA string
	// Name and NoAnswer are set for a registry of Shoal, whose refusals say what to do. Name begins its errors, and
	// NoAnswer is the advice if it cannot be reached.
	Name, NoAnswer string
}

// urlWithQuery matches URLs that have a query.
var urlWithQuery = regexp.MustCompile(`(https?://[^\s"'?]+)\?[^\s"']*`)

// HideQueries removes the queries from all URLs in a text. Registries redirect to URLs of object stores whose query
// gives everybody access to the object.
func HideQueries(text string) string { return urlWithQuery.ReplaceAllString(text, "$1") }

// withoutQueries is an error whose text has no queries of URLs.
type withoutQueries struct{ error }

// Error implements error.
func (e withoutQueries) Error() string { return HideQueries(e.error.Error()) }

// Unwrap returns the original error.
func (e withoutQueries) Unwrap() error { return e.error }

// Error implements error.
func (e *Error) Error() string { return HideQueries(e.text()) }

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
	case e.help.Name != "" && e.Status == 0:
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
	case e.Status == 0:
		return ConnectionAdvice(e.Err, e.help)
	default:
		return fmt.Sprintf("refused with status %d", e.Status)
	}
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

// ConnectionAdvice says what to do about a request that got no answer.
func ConnectionAdvice(err error, help Help) string {
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	_, isUnknown := errors.AsType[x509.UnknownAuthorityError](err)
	_, isOtherName := errors.AsType[x509.HostnameError](err)
	_, isInternal := errors.AsType[*internalAddressError](err)
	_, isLogin := errors.AsType[*LoginError](err)
	dns, isDNS := errors.AsType[*net.DNSError](err)
	switch {
	case errors.Is(err, errdef.ErrInvalidReference):
		return "a tag has at most 128 letters, digits, '_', '.' and '-'"
	case errors.Is(err, http.ErrSchemeMismatch):
		return "it speaks plain HTTP, not HTTPS" + quoteHelp("; where the network can be trusted: ", help.PlainHTTP)
	case isInvalid && invalid.Reason == x509.Expired:
		return fmt.Sprintf("its certificate has expired (%s), or this machine's clock is wrong; have the certificate renewed", invalid.Cert.NotAfter.Format(time.DateOnly))
	case isUnknown:
		return "this machine does not know who signed its certificate; name that authority's certificate in SSL_CERT_FILE" + quoteHelp(", or with ", help.CA)
	case isOtherName:
		return "its certificate is for another name; use the name that it has"
	case isLogin:
		return "its login cannot be read"
	case isInternal:
		return "it leads to an address inside this network; if that is right, configure the registry where it is read (mirror.upstreams)"
	case isDNS && dns.IsNotFound:
		return "there is no host of this name; check its spelling"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "nothing listens there; check address and port, and that the registry runs"
	case timedOut(err):
		return "it does not answer in time; check the address, the network, and firewalls on the way"
	}
	return "no answer; check the address and the network"
}

func quoteHelp(before, help string) string {
	if help == "" {
		return ""
	}
	return before + help
}

// Explain wraps an error of the registry client in an *Error. It returns err as it is if the caller's own context has
// ended.
func (r *Repository) Explain(op string, err error) error {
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
	return &Error{
		Registry: r.Reference.Registry, Repository: r.Reference.Repository, Op: op,
		Status: status, Err: err, help: r.help, name: r.name, mirror: r.IsMirror(),
	}
}

// errWrongContent marks errors about the content of an answer. Asking again does not help.
var errWrongContent = errors.New("wrong content")

// wrongContent returns an error that says what is wrong with the content of an answer.
func (r *Repository) wrongContent(op string, err error) error {
	return withoutQueries{fmt.Errorf("registry %s, repository %s: %s: %w: %w", r.Reference.Registry, r.Reference.Repository, op, errWrongContent, err)}
}

// Reason returns the text of err for users who have no access to the region's mirrors: a mirror's message, without
// the mirror's address. If no mirror was asked, it is the text of err.
func Reason(err error) string {
	var silent bool
	for _, e := range registryErrors(err) {
		if message := e.mirrorMessage(); message != "" {
			return message
		}
		silent = silent || e.mirror && e.Status == 0
	}
	if silent {
		return "the region's mirror does not answer"
	}
	return err.Error()
}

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
	return withRetryAfter(parseError(resp, raw), resp.Header)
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

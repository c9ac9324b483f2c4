package modelhub

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/stream"
)

// refusal is an answer of the hub or of its storage whose status is not a success.
type refusal struct {
	host       string
	status     int
	code       string // Hugging Face sends GatedRepo, RepoNotFound, RevisionNotFound or EntryNotFound
	message    string
	requestID  string
	retryAfter string
	window     time.Duration
	busy       bool // the status is 429, although the client has requests left
	// lacksRevision means that the model is there, but not the branch, tag or commit.
	lacksRevision bool
	// redirectedTo is the scheme and host of the server that has answered, or "" for the endpoint.
	// That server has not got the token.
	redirectedTo string
	byStorage    bool // whether that server is the storage of files, and not another hub
}

// Window tells package remote for how long a rate limit can last.
func (r *refusal) Window() time.Duration { return r.window }

// Error implements error.
func (r *refusal) Error() string { return fmt.Sprintf("status %d: %s", r.status, r.message) }

func newRefusal(resp *http.Response, host string, raw []byte) *refusal {
	r := &refusal{
		host: host, status: resp.StatusCode, code: remote.Excerpt(resp.Header.Get("X-Error-Code")),
		requestID: remote.Excerpt(resp.Header.Get("X-Request-Id")), retryAfter: resp.Header.Get("Retry-After"),
	}
	r.lacksRevision = r.code == "RevisionNotFound"
	if r.status == http.StatusTooManyRequests {
		q := parseQuota(resp.Header.Values("RateLimit"))
		r.busy, r.retryAfter = q.hasRoom, cmp.Or(q.resetAfter, r.retryAfter)
	}
	var answer struct{ Error, Message string } // the fields of Hugging Face and of ModelScope
	_ = json.Unmarshal(raw, &answer)           // other answers are HTML
	for _, text := range []string{resp.Header.Get("X-Error-Message"), answer.Error, answer.Message, http.StatusText(r.status)} {
		if r.message = remote.Excerpt(text); r.message != "" {
			break
		}
	}
	return r
}

// hubErrors implements remote.Errors for one request.
type hubErrors struct {
	*Source
	request string // method, path and query
	// commit is set if a list is requested for the commit that the hub has named for the user's revision.
	commit string
}

// errorsOf needs the URL before any redirect, because a later one can have a signature.
func (s *Source) errorsOf(method string, at *url.URL) hubErrors {
	return hubErrors{Source: s, request: fmt.Sprintf("%s %.300s", method, at.RequestURI())}
}

// IsTemporary implements remote.Errors.
func (hubErrors) IsTemporary(err error) (retryAfter string, ok bool) {
	if refused, ok := errors.AsType[*refusal](err); ok {
		return refused.retryAfter, retry.TransientStatus(refused.status)
	}
	// ModelScope sometimes sends empty files for a while.
	_, wrongLength := errors.AsType[*stream.RangeSizeError](err)
	return "", wrongLength || errors.Is(err, remote.ErrStalled) || retry.Transient(err)
}

// fileName names a file for the user, or the model if path is "".
func (s *Source) fileName(path string) string {
	if path != "" {
		path = "/" + path
	}
	return fmt.Sprintf("%s%s@%s%s at %s", s.hub.scheme, s.cfg.Model, s.cfg.Revision, path, s.cfg.Endpoint)
}

// failure is an error whose text tells the user what to do.
type failure struct {
	text  string
	cause error // that of advice, or the error of the connection
	// temporary is the result of IsTemporary for the last try.
	temporary bool
	refused   refusal // its answer, or zero
}

// IsDenied reports whether a hub has answered that something is not there, or not for this token.
func IsDenied(err error) bool {
	f, ok := errors.AsType[*failure](err)
	return ok && slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}, f.refused.status)
}

// IsRefusal reports whether a hub has answered, and would give the same answer again. hidesModel means that the answer
// may be about the whole model, and not only about a revision.
func IsRefusal(err error) (isRefusal, hidesModel bool) {
	f, ok := errors.AsType[*failure](err)
	isRefusal = ok && f.refused.status != 0 && !f.temporary
	return isRefusal, isRefusal && !f.refused.lacksRevision
}

// mayLackRoute reports whether a request may have failed only because the server does not know its kind.
// Some servers then fail with status 500.
func mayLackRoute(err error) bool {
	f, ok := errors.AsType[*failure](err)
	if !ok || f.refused.lacksRevision {
		return false
	}
	return !f.temporary || f.refused.status == http.StatusInternalServerError
}

// LoginMayHelp reports whether the request may succeed with another token.
func (f *failure) LoginMayHelp() bool {
	r := f.refused
	if r.redirectedTo != "" || r.lacksRevision || errors.Is(f.cause, source.ErrChanged) {
		return false
	}
	return IsDenied(f) || r.status == http.StatusTooManyRequests && !r.busy
}

// MayPass reports whether the hub did not answer, failed, or limited the rate.
func (f *failure) MayPass() bool { return f.temporary }

// Error implements error.
func (f *failure) Error() string { return f.text }

// Unwrap returns the cause.
func (f *failure) Unwrap() error { return f.cause }

// Explain implements remote.Errors.
func (s hubErrors) Explain(path string, tries int, err error) error {
	f := &failure{cause: err}
	_, f.temporary = s.IsTemporary(err)
	advice := err.Error()
	about := []string{s.request}
	address := s.cfg.Endpoint
	if refused, ok := errors.AsType[*refusal](err); ok {
		advice, f.cause = s.advice(path, refused)
		address, f.refused = cmp.Or(refused.redirectedTo, address), *refused
		about = append(about, strings.TrimSpace(fmt.Sprintf("status %d %s", refused.status, refused.code)))
		if refused.requestID != "" {
			about = append(about, "request "+refused.requestID)
		}
	} else if failed, ok := errors.AsType[*url.Error](err); ok { // do not show the URL, which may be a signed one
		f.cause, address = failed.Err, failed.URL
		advice = remote.ConnectionAdvice(failed.Err, "the endpoint, the network and the certificate")
	}
	switch {
	case errors.Is(err, remote.ErrStalled):
		advice = fmt.Sprintf("no byte came for %v: check the network, then try again", s.cfg.Stall)
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		advice = "the answer broke off before its end: check the network and any proxy on the way, then try again"
	}
	if tries > 1 {
		about = append(about, fmt.Sprintf("%d tries", tries))
	}
	f.text = egress.Mention(s.fileName(path)+": "+advice+" ("+strings.Join(about, ", ")+")", address)
	return f
}

// advice tells the user in one sentence what to do. The cause is source.ErrChanged if a listed file
// does not exist any more, and fs.ErrNotExist for a missing model or revision.
func (s hubErrors) advice(path string, r *refusal) (text string, cause error) {
	token := s.tokenAdvice(r)
	missing := r.status == http.StatusNotFound || r.code == "RepoNotFound"
	toOtherHub := r.redirectedTo != "" && !r.byStorage
	unexplained := toOtherHub && r.code == "" // without the token, a private file is missing, too
	mayBePrivate := r.code == "RepoNotFound" || unexplained
	fails := r.status >= 500 && r.status < 600
	switch {
	case fails || r.busy:
		return fmt.Sprintf("%s fails or is overloaded: try again later", r.host), nil
	case r.status == http.StatusTooManyRequests && toOtherHub:
		return s.hub.name + " limits the rate of requests: try again later, or " + token, nil
	case r.status == http.StatusTooManyRequests && s.cfg.Token == "":
		return fmt.Sprintf("%s limits the rate of requests: try again later, or give a token (%s), which raises the limit",
			s.hub.name, s.placeOf(s.hub.tokenEnv, "secret")), nil
	case r.status == http.StatusTooManyRequests:
		return s.hub.name + " limits the rate of requests: try again later", nil
	case r.byStorage:
		return fmt.Sprintf("the storage %s refuses: %s", r.host, r.message), nil
	case r.code == "GatedRepo":
		return fmt.Sprintf("the model is gated: ask for access at %s/%s, and %s", s.cfg.Endpoint, s.cfg.Model, token), nil
	case r.lacksRevision && path != "":
		return "the model hub no longer has the commit that was listed: pack the model again", source.ErrChanged
	case missing && path != "" && !mayBePrivate:
		return "the model hub lacks this file, or no longer has the commit that was listed: pack the model again", source.ErrChanged
	case r.lacksRevision && s.commit != "": // huggingface_hub, issue 3406
		return fmt.Sprintf("the model hub says that %q is the commit %s, but does not have that, as after a force-push: "+
			"try again later, or name the present commit as the revision", s.cfg.Revision, s.commit), source.ErrChanged
	case missing && s.commit != "" && !mayBePrivate:
		return fmt.Sprintf("the model hub knows the model, but does not list the files of its commit %s: "+
			"try again later, or choose another endpoint", s.commit), nil
	case r.lacksRevision:
		text = fmt.Sprintf("the model has no branch, tag or commit %q: choose another revision", s.cfg.Revision)
		if s.cfg.Revision != s.hub.branch {
			text += fmt.Sprintf(", such as %s's default branch %q", s.hub.name, s.hub.branch)
		}
		if strings.Contains(s.cfg.Revision, "/") { // Hugging Face's client would take the rest for a path
			text += fmt.Sprintf("; for a folder or file in a revision, write %smodels/%s@REVISION/PATH",
				s.hub.scheme, s.cfg.Model)
		}
		return text, fs.ErrNotExist
	case missing:
		if s.cfg.Endpoint == modelScope.endpoint { // not tried unasked: the token is for this site
			token += "; for a model of the international site, use the endpoint https://modelscope.ai"
		}
		return fmt.Sprintf("there is no such model or revision, or it is private: check both names, and %s", token), fs.ErrNotExist
	case r.status == http.StatusUnauthorized, r.status == http.StatusForbidden:
		return fmt.Sprintf("access is refused (%s): %s", r.message, token), nil
	}
	return "the model hub refuses: " + r.message, nil
}

// tokenAdvice says how to get access, if r may be for lack of it.
func (s *Source) tokenAdvice(r *refusal) string {
	switch {
	case r.redirectedTo != "":
		return fmt.Sprintf("use a token with the endpoint %s if you trust it "+
			"(%s): this endpoint redirects there, and a token stays behind",
			r.redirectedTo, s.placeOf(s.hub.endpointEnv, "endpoint"))
	case s.login.problem() != "":
		return "log in first: " + s.login.problem()
	case s.login.profile != "":
		return fmt.Sprintf("check that the account of %s=%.100s may read it", profileVariable, s.login.profile)
	case s.login.token != "":
		return fmt.Sprintf("check that the token of %q is valid and that its account may read it, or set %s",
			s.hub.loginCommand, s.hub.tokenEnv)
	case s.cfg.Token != "":
		return "check that the token is valid and that its account may read it"
	}
	return fmt.Sprintf("give a token of an account that may read it (%s)", s.placeOf(s.hub.tokenEnv, "secret"))
}

// placeOf says where the user sets something: in a variable, or in a field of a ModelDistribution.
func (s *Source) placeOf(variable, field string) string {
	if s.cfg.FromSpec {
		return "the source's " + field
	}
	return variable + ", or the source's " + field
}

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
	"github.com/shoal-project/shoal/internal/stream/httprange"
	"github.com/shoal-project/shoal/model/source"
	"github.com/shoal-project/shoal/model/source/remote"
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
		host: host, status: resp.StatusCode, code: remote.OneLine(resp.Header.Get("X-Error-Code")),
		requestID: remote.OneLine(resp.Header.Get("X-Request-Id")), retryAfter: resp.Header.Get("Retry-After"),
	}
	if r.status == http.StatusTooManyRequests {
		q := parseQuota(resp.Header.Values("RateLimit"))
		r.busy, r.retryAfter = q.hasRoom, cmp.Or(q.resetAfter, r.retryAfter)
	}
	var answer struct{ Error, Message string } // the fields of Hugging Face and of ModelScope
	_ = json.Unmarshal(raw, &answer)           // other answers are HTML
	for _, text := range []string{resp.Header.Get("X-Error-Message"), answer.Error, answer.Message, http.StatusText(r.status)} {
		if r.message = remote.OneLine(text); r.message != "" {
			break
		}
	}
	return r
}

// hubErrors implements remote.Errors.
type hubErrors struct{ *Source }

// IsTemporary implements remote.Errors.
func (hubErrors) IsTemporary(err error) (retryAfter string, ok bool) {
	if refused, ok := errors.AsType[*refusal](err); ok {
		return refused.retryAfter, retry.TransientStatus(refused.status)
	}
	// ModelScope sometimes sends empty files for a while.
	_, wrongLength := errors.AsType[*httprange.SizeError](err)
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
	status    int // of its answer, or 0
}

// IsDenied reports whether a hub has answered that something is not there, or not for this token.
func IsDenied(err error) bool {
	f, ok := errors.AsType[*failure](err)
	return ok && slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}, f.status)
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
	var about []string
	address := s.cfg.Endpoint
	if refused, ok := errors.AsType[*refusal](err); ok {
		advice, f.cause = s.advice(path, refused)
		address, f.status = cmp.Or(refused.redirectedTo, address), refused.status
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
	f.text = s.fileName(path) + ": " + advice
	if len(about) > 0 {
		f.text += " (" + strings.Join(about, ", ") + ")"
	}
	f.text = egress.Mention(f.text, address)
	return f
}

// advice tells the user in one sentence what to do. The cause is source.ErrChanged if a listed file
// does not exist any more, and fs.ErrNotExist for a missing model or revision.
func (s *Source) advice(path string, r *refusal) (text string, cause error) {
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
		return fmt.Sprintf("%s limits the rate of requests: try again later, or give a token (%s, or the source's secret), which raises the limit", s.hub.name, s.hub.tokenEnv), nil
	case r.status == http.StatusTooManyRequests:
		return s.hub.name + " limits the rate of requests: try again later", nil
	case r.byStorage:
		return fmt.Sprintf("the storage %s refuses: %s", r.host, r.message), nil
	case r.code == "GatedRepo":
		return fmt.Sprintf("the model is gated: ask for access at %s/%s, and %s", s.cfg.Endpoint, s.cfg.Model, token), nil
	case missing && path != "" && !mayBePrivate:
		return "the hub no longer has the commit that was listed: pack the model again", source.ErrChanged
	case r.code == "RevisionNotFound":
		text = fmt.Sprintf("the model has no branch, tag or commit %q: choose another revision", s.cfg.Revision)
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
	return "the hub refuses: " + r.message, nil
}

// tokenAdvice says how to get access, if r may be for lack of it.
func (s *Source) tokenAdvice(r *refusal) string {
	switch {
	case r.redirectedTo != "":
		return fmt.Sprintf("use a token with the endpoint %s if you trust it "+
			"(%s, or the source's endpoint): this endpoint redirects there, and a token stays behind",
			r.redirectedTo, s.hub.endpointEnv)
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
	return fmt.Sprintf("give a token of an account that may read it (%s, or the source's secret)", s.hub.tokenEnv)
}

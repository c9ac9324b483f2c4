package upstreams

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/cloud/acr"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// Errors that callers can test for.
var (
	// ErrUnknownUpstream means that no upstream with this name is configured, and no replica names it.
	ErrUnknownUpstream = errors.New("this mirror does not serve the registry")
	// ErrWrongBytes means that upstream sent content that does not match the requested digest.
	ErrWrongBytes = errors.New("upstream sent other bytes than the digest names")
)

// UpstreamError says that an upstream registry refused a request or failed.
type UpstreamError struct {
	// Upstream is the upstream's name, and Repository the requested repository.
	Upstream, Repository string
	// Status is the HTTP status of upstream's last answer, or 0 if there was no answer.
	Status int
	// RetryAfter is how long to wait before the next request; 0 means unknown.
	RetryAfter time.Duration
	Err        error

	account           Account
	onlyFromReplicas  bool   // only replicas name the upstream
	skipsDockerLogins bool   // see Upstream
	roleIsReplaced    bool   // the configured credentials were sent instead of the role's
	noRole            error  // why there were no temporary credentials
	outside           string // see Upstream.outside
}

// Error implements error.
func (e *UpstreamError) Error() string {
	return registry.HideQueries(registry.MentionProxy(e.text(), e.outside, e.Err))
}

// helpFor says how the operator changes the settings of an upstream.
func helpFor(upstream string) registry.Help {
	return registry.Help{ClientCert: fmt.Sprintf("to the mirror, with {name: %[1]q, clientCertSecret: TLS-SECRET} in the "+
		"Helm value mirror.upstreams (without Helm: --upstream '{name: %[1]q, clientCert: FILE, clientKey: FILE}')", upstream)}
}

func (e *UpstreamError) text() string {
	login, loginFailed := errors.AsType[loginError](e.Err)
	certificate, untrusted := errors.AsType[*tls.CertificateVerificationError](e.Err)
	proxy, atProxy := errors.AsType[*egress.ProxyError](e.Err)
	clock, clientCert := certs.ClockAdvice(e.Err), registry.ClientCertAdvice(e.Err, helpFor(e.Upstream))
	switch {
	case atProxy && !loginFailed:
		return fmt.Sprintf("upstream registry %s: %v", e.Upstream, proxy)
	case clock != "" && !loginFailed:
		return fmt.Sprintf("upstream registry %s, as the mirror sees it: %s", e.Upstream, clock)
	case clientCert != "" && !loginFailed:
		return fmt.Sprintf("upstream registry %s: %s", e.Upstream, clientCert)
	case errors.Is(e.Err, http.ErrSchemeMismatch):
		return fmt.Sprintf("upstream registry %s speaks plain HTTP, not HTTPS; if the network can be trusted, write http:// before its address: %s",
			e.Upstream, e.operatorAdvice(`address: "http://`+e.Upstream+`"`))
	case untrusted && !loginFailed:
		return fmt.Sprintf("upstream registry %s has a certificate that the mirror does not trust; give its authority in certificates.extraCAs or as ca in mirror.upstreams, or %s: %v",
			e.Upstream, e.operatorAdvice("insecure: true"), certificate.Err)
	case loginFailed:
		return fmt.Sprintf("upstream registry %s, repository %s: %v", e.Upstream, e.Repository, login)
	case registry.IsRefusal(e.Status) && registry.RedirectedTo(e.Err) != "":
		return fmt.Sprintf("upstream registry %s, repository %s: %s (status %d)",
			e.Upstream, e.Repository, registry.RedirectAdvice(e.Err), e.Status)
	case e.Status == http.StatusUnauthorized, e.Status == http.StatusForbidden:
		return fmt.Sprintf("registry %s %s", e.Upstream, e.refusal())
	case e.Status == 0:
		if _, explained := errors.AsType[*registry.Error](e.Err); !explained && !registry.IsWrongContent(e.Err) && !errors.Is(e.Err, ErrSlow) {
			return fmt.Sprintf("upstream registry %s, repository %s: %s: %v", e.Upstream, e.Repository, registry.ConnectionAdvice(e.Err, registry.Help{}), e.Err)
		}
	}
	return fmt.Sprintf("upstream registry %s, repository %s: %s", e.Upstream, e.Repository, answerText(e.Err))
}

// answerText returns a registry's answer without the request, which the message names already.
func answerText(err error) string {
	e, ok := errors.AsType[*errcode.ErrorResponse](err)
	if !ok || e.Error() != err.Error() { // an error that wraps it says more
		return err.Error()
	}
	text := fmt.Sprintf("%d %s", e.StatusCode, http.StatusText(e.StatusCode))
	if len(e.Errors) > 0 {
		text += ": " + e.Errors.Error()
	}
	return text
}

// refusal says which credentials the registry refuses, and what to do.
func (e *UpstreamError) refusal() string {
	text := answerText(e.Err)
	answer := fmt.Sprintf("%s (%s)", e.Repository, text)
	if len(text) > 300 {
		answer = fmt.Sprintf("%s (status %d)", e.Repository, e.Status)
	}
	switch a := string(e.account); {
	case e.roleIsReplaced:
		return fmt.Sprintf("refuses the mirror's credentials for %s; correct them in mirror.upstreams, "+
			"or remove them there so that the mirror uses its role", answer)
	case e.noRole != nil:
		return fmt.Sprintf("wants a login for %s, and the mirror has none: %v; or set pullSecret for this registry", answer, e.noRole)
	case e.account == OwnAccount && e.skipsDockerLogins:
		return fmt.Sprintf("wants a login for %s. A mirror uses those of docker login only with --tracker and --certs: "+
			"add these, or lend a login to all nodes with --upstream '{name: %q, credentials: FILE}'", answer, e.Upstream)
	case e.account == Anonymous, e.account == OwnAccount && e.onlyFromReplicas:
		return fmt.Sprintf("wants a login for %s; set pullSecret for this registry%s", answer, e.roleAdvice())
	case e.account == ECRAccount:
		return fmt.Sprintf("refuses the mirror's role for %s; allow that role to pull from this repository, or set pullSecret for this registry", answer)
	case strings.HasPrefix(a, ACRPrefix):
		return fmt.Sprintf("refuses the temporary credentials of the mirror's role for %s; allow that role the action cr:PullRepository on this repository, or set pullSecret for this registry", answer)
	case strings.HasPrefix(a, ClusterPrefix):
		return fmt.Sprintf("refuses the login of pullSecret for %s; correct user and password in that Secret, or the rights of this user", answer)
	case strings.HasPrefix(a, PodPrefix):
		return fmt.Sprintf("refuses the login of the Pod's Secret for %s; correct user and password in that Secret, or the rights of this user", answer)
	}
	return fmt.Sprintf("refuses the mirror's credentials for %s; correct them in mirror.upstreams, or set pullSecret for this registry%s", answer, e.roleAdvice())
}

// roleAdvice names the value that lets a ModelDistribution use the mirror's role for the registry.
func (e *UpstreamError) roleAdvice() string {
	const advice = ", or have the namespace added to the hub's Helm value hub.roles."
	switch host, _ := acr.ParseHost(e.Upstream); {
	case e.account != OwnAccount:
	case cloud.IsECR(e.Upstream):
		return advice + "namespaces"
	case host.Instance != "":
		return advice + "acrNamespaces and set options.instanceId"
	}
	return ""
}

// operatorAdvice says how to give the upstream a setting. All namespaces share the mirror's
// connections to a host, so only the operator can weaken them.
func (e *UpstreamError) operatorAdvice(setting string) string {
	return fmt.Sprintf("add {name: %q, %s} to the list in the Helm value mirror.upstreams "+
		"(without Helm: --upstream; insecure in a ModelDistribution applies only to the hub)", e.Upstream, setting)
}

// Unwrap returns the cause.
func (e *UpstreamError) Unwrap() error { return e.Err }

// Down reports whether upstream could not answer. It is false if upstream answered with a refusal.
func (e *UpstreamError) Down() bool { return registry.IsDown(e.Status) }

// HasStatus reports whether err is an upstream's answer with this status.
func HasStatus(err error, status int) bool {
	e, ok := errors.AsType[*UpstreamError](err)
	return ok && e.Status == status
}

// Refused reports whether an upstream answered that the image does not exist, or that this account may not read it.
// Asking again soon does not help.
func Refused(err error) bool {
	e, ok := errors.AsType[*UpstreamError](err)
	return ok && registry.IsRefusal(e.Status)
}

// loginError is an error from a credential provider (ACR, ECR). It is reported without the details of the upstream
// request.
type loginError interface {
	error
	// Refused reports whether somebody has to change keys or rights before another request can succeed.
	Refused() bool
}

// acrError is a loginError of ACR (acr.Error).
type acrError interface {
	loginError
	// NoKeys reports whether there is neither a role nor a key with which credentials could be requested.
	NoKeys() bool
}

// Explain is WrapError for a request of this upstream. It adds which account sent the request.
func (u *Client) Explain(repo Repository, err error) error {
	err = WrapError(repo, err)
	if e, ok := errors.AsType[*UpstreamError](err); ok {
		e.account, e.noRole = repo.account, u.whyNoRole(repo.account)
		e.onlyFromReplicas, e.skipsDockerLogins = u.cfg.onlyFromReplicas, u.cfg.skipsDockerLogins
		e.roleIsReplaced = repo.account.usesRole() && u.hasLogin.Load()
		e.outside = u.cfg.outside()
	}
	return err
}

// WrapError wraps an error from the registry client in an *UpstreamError. If the caller's own context ended, it
// returns err as it is: upstream did nothing wrong.
func WrapError(repo Repository, err error) error {
	if err == nil || retry.Ended(err) {
		return err
	}
	if _, known := errors.AsType[*UpstreamError](err); known {
		return err
	}
	e := &UpstreamError{Upstream: repo.Upstream, Repository: repo.Name, Status: registry.StatusOf(err), Err: err}
	e.RetryAfter, _ = registry.RetryAfter(err)
	if login, ok := errors.AsType[loginError](err); ok && login.Refused() {
		e.Status = http.StatusForbidden
	}
	return e
}

// WrongDigestError returns the ErrWrongBytes for a blob.
func WrongDigestError(repo Repository, want, got digest.Digest) error {
	return wrongBytesError(repo, fmt.Errorf("%s came as %s; if this repeats, the blob is damaged: %s",
		want, got, registry.RepairAdvice(want)))
}

func wrongBytesError(repo Repository, cause error) error {
	return &UpstreamError{
		Upstream: repo.Upstream, Repository: repo.Name, Status: http.StatusBadGateway,
		Err: fmt.Errorf("%w: %w", ErrWrongBytes, cause),
	}
}

// ErrSlow means that upstream has not answered in time.
var ErrSlow = errors.New("the registry has not answered yet; ask again")

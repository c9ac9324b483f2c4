package clusters

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shoal-project/shoal/internal/certs"
)

// Reason is why a cluster cannot be used. It can be the reason of a condition.
type Reason string

const (
	// Unknown: there is no cluster with this name.
	Unknown Reason = "ClusterUnknown"
	// Invalid: the Secret of the cluster cannot be used.
	Invalid Reason = "ClusterInvalid"
	// Connecting: the cluster has not answered yet.
	Connecting Reason = "ClusterConnecting"
	// Unreachable: the API server does not answer, or answers with server errors. The hub keeps trying.
	Unreachable Reason = "ClusterUnreachable"
	// Denied: the credentials are wrong, or lack permissions.
	Denied Reason = "ClusterDenied"
	// NotInstalled: Shoal is not installed there.
	NotInstalled Reason = "ShoalNotInstalled"
	// EngineUnavailable: the engine through which the hub reaches the cluster does not work, or lists no clusters.
	EngineUnavailable Reason = "EngineUnavailable"
	// Foreign: the object belongs to another hub or to a person.
	Foreign Reason = "ObjectForeign"
)

// Error is a problem with a cluster, or with an object in it.
type Error struct {
	Cluster string // "" if the problem is the engine's
	Reason  Reason
	Message string // names the cluster, the problem, and what to do

	cause   error
	unnamed string // Message without the cluster's name, or ""
}

func (e *Error) Error() string { return e.Message }

func (e *Error) Unwrap() error { return e.cause }

// ReasonOf returns the reason of an *Error, and "" for other errors.
func ReasonOf(err error) Reason {
	if e := (*Error)(nil); errors.As(err, &e) {
		return e.Reason
	}
	return ""
}

func newError(cluster string, reason Reason, format string, args ...any) *Error {
	text := fmt.Sprintf(format, args...)
	return &Error{Cluster: cluster, Reason: reason, Message: "cluster " + cluster + ": " + text, unnamed: text}
}

// WithoutName returns the text of an error for a reader that shows the cluster's name itself.
func WithoutName(err error) string {
	if e, ok := errors.AsType[*Error](err); ok && e.unnamed != "" {
		return e.unnamed
	}
	return err.Error()
}

// connectionError returns the Error for a request that the API server has not answered.
func (w *writer) connectionError(err error) *Error {
	var e *Error
	var checked *tls.CertificateVerificationError
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		e = newError(w.cluster, Unreachable, "the certificate of %s is not signed by the CA in %s: put the cluster's CA there", w.host, w.source)
	case errors.As(err, new(x509.HostnameError)):
		e = newError(w.cluster, Unreachable, "the certificate of %s is for other names (%v): give one of them as the server's name in %s", w.host, err, w.source)
	case certs.ClockAdvice(err) != "":
		e = newError(w.cluster, Unreachable, "%s: %s", w.host, certs.ClockAdvice(err))
	case errors.As(err, &checked):
		e = newError(w.cluster, Unreachable, "the certificate of %s cannot be trusted (%v): put the cluster's CA into %s", w.host, checked.Err, w.source)
	default:
		e = newError(w.cluster, Unreachable, "%s does not answer (%v): check that the cluster runs and that the hub can reach it", w.host, err)
	}
	e.cause = err
	return e
}

// statusError returns the Error for the HTTP status of a watch, nil if the API server works.
func (w *writer) statusError(status int) *Error {
	switch {
	case isWorking(status):
		return nil
	case status == http.StatusUnauthorized:
		return newError(w.cluster, Denied, "%s does not know the credentials in %s, or they have expired: renew them with shoal cluster add, or put new ones there", w.host, w.source)
	case status == http.StatusForbidden:
		return newError(w.cluster, Denied, "the credentials in %s may not watch ModelReplicas: %s", w.source, giveRights)
	case status == http.StatusNotFound:
		return newError(w.cluster, NotInstalled, "it does not know ModelReplicas: install or upgrade Shoal's chart there with member.enabled=true. "+
			// Helm refuses to install over a definition that kubectl has created.
			"Only if that cluster has crds.enabled=false, run kubectl apply --server-side -f charts/shoal/files/crds/shoal.dev_modelreplicas.yaml")
	}
	return newError(w.cluster, Unreachable, "%s answers %d %s: check the health of its API server", w.host, status, http.StatusText(status))
}

// isWorking reports whether the HTTP status of a watch means that the API server works. At worst, the watch has to restart
// or back off.
func isWorking(status int) bool {
	return status < http.StatusBadRequest || status == http.StatusGone || status == http.StatusTooManyRequests
}

const giveRights = "give them the permissions of the ServiceAccount shoal-hub, which Shoal's chart creates there (docs/clusters.md)"

var errOlderThanHub = errors.New("its Shoal is older than the hub, and does not support everything that this model needs: upgrade it there")

// requestError returns the error for a failed request. The parameter what describes the request.
func (w *writer) requestError(what string, err error) error {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return fmt.Errorf("cluster %s: %s: %w", w.cluster, what, err)
	}
	var e *Error
	switch {
	case apierrors.IsUnauthorized(err):
		e = w.statusError(http.StatusUnauthorized)
	case apierrors.IsForbidden(err):
		e = newError(w.cluster, Denied, "%s: %v: %s", what, err, giveRights)
	case apierrors.IsNotFound(err):
		e = newError(w.cluster, NotInstalled, "%s: %v: install Shoal there (docs/clusters.md)", what, err)
	case strings.Contains(err.Error(), "field not declared in schema"):
		return fmt.Errorf("cluster %s: %w", w.cluster, errOlderThanHub)
	default:
		return fmt.Errorf("cluster %s: %s: %w", w.cluster, what, err)
	}
	e.cause = err
	return e
}

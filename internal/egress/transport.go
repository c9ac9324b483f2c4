package egress

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// Follow makes t follow the rule, and returns it. Wrap it in a Transport, so that all of its errors name the proxy.
func Follow(t *http.Transport) *http.Transport {
	t.Proxy, t.OnProxyConnectResponse = Proxy, checkTunnel
	return t
}

// NewTransport is Follow for a copy of http.DefaultTransport.
func NewTransport() *http.Transport { return Follow(http.DefaultTransport.(*http.Transport).Clone()) }

// FollowByDefault makes http.DefaultTransport follow the rule. A program calls it before its first request. The
// credential libraries of Alibaba Cloud and of the built-in registry's bucket take no other transport.
func FollowByDefault() { Follow(http.DefaultTransport.(*http.Transport)) }

// Default returns http.DefaultTransport in a Transport. See FollowByDefault.
func Default() Transport { return Transport{Base: http.DefaultTransport} }

// checkTunnel replaces net/http's error for a refused CONNECT, which is only the text of the status.
func checkTunnel(_ context.Context, proxy *url.URL, connect *http.Request, answer *http.Response) error {
	if answer.StatusCode == http.StatusOK {
		return nil
	}
	variable, _ := lookup("HTTPS_PROXY", "ALL_PROXY")
	return route{proxy, variable}.refusal(connect.Host, answer.StatusCode)
}

// Transport names the proxy in the errors of Base.
type Transport struct {
	// Base follows the rule, unless Chosen is set.
	Base http.RoundTripper
	// Chosen is the Proxy of a Base whose settings name their own proxy, as a kubeconfig can. It may be nil.
	Chosen func(*http.Request) (*url.URL, error)
}

// RoundTrip implements http.RoundTripper. If the proxy itself has failed, the error is a *ProxyError.
func (t Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.Base.RoundTrip(req)
	if err == nil && resp.StatusCode != http.StatusProxyAuthRequired {
		return resp, nil
	}
	r := t.routeOf(req)
	switch {
	case r.proxy == nil:
		return resp, err
	case err == nil:
		resp.Body.Close()
		return nil, r.refusal(req.URL.Host, resp.StatusCode)
	}
	return nil, r.explain(req.URL.Host, err)
}

func (t Transport) routeOf(req *http.Request) (r route) {
	if t.Chosen != nil {
		r.proxy, _ = t.Chosen(req) // Base has returned this error
	} else {
		r, _ = routeTo(req.URL) // the same
	}
	return r
}

// CloseIdleConnections is called by http.Client.CloseIdleConnections.
func (t Transport) CloseIdleConnections() { (&http.Client{Transport: t.Base}).CloseIdleConnections() }

// WrappedRoundTripper lets client-go find Base.
func (t Transport) WrappedRoundTripper() http.RoundTripper { return t.Base }

// ProxyError means that a request has not got past the proxy. Its text says what to do, so callers add no advice
// about the server.
type ProxyError struct {
	text  string
	cause error // nil if the proxy has answered, or its variable cannot be used
}

// Error implements error.
func (e *ProxyError) Error() string { return e.text }

// Unwrap returns the error of the connection, or nil.
func (e *ProxyError) Unwrap() error { return e.cause }

// Timeout is for url.Error.Timeout, which does not unwrap.
func (e *ProxyError) Timeout() bool { return isTimeout(e.cause) }

// proxiedError is an error of a request that the proxy has passed on.
type proxiedError struct {
	route route
	cause error
}

// Error implements error.
func (e *proxiedError) Error() string { return fmt.Sprintf("through %s: %v", e.route, e.cause) }

// Unwrap returns the cause.
func (e *proxiedError) Unwrap() error { return e.cause }

// Timeout is for url.Error.Timeout, which does not unwrap.
func (e *proxiedError) Timeout() bool { return isTimeout(e.cause) }

func isTimeout(err error) bool {
	failed, ok := errors.AsType[net.Error](err)
	return ok && failed.Timeout()
}

// explain returns the error for a request to host that got no answer.
func (r route) explain(host string, err error) error {
	if _, explained := errors.AsType[*ProxyError](err); explained {
		return err
	}
	op, isOp := errors.AsType[*net.OpError](err)
	header, isNoTLS := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case isOp && op.Op == "proxyconnect":
		return r.failure(host, fmt.Sprintf("cannot be used: %v", op.Err), "check its address, and that it runs", op.Err)
	case isOp && op.Op == "socks connect":
		return r.failure(host, fmt.Sprintf("does not connect to %s: %v", host, op.Err), "check its login and rules", op.Err)
	case isNoTLS && string(header.RecordHeader[:]) == "HTTP/":
		err = http.ErrSchemeMismatch // http.Client does that only for an error that is not wrapped
	}
	return &proxiedError{r, err}
}

// refusal returns the error for a status with which the proxy itself has answered.
func (r route) refusal(host string, status int) error {
	advice := "check its rules"
	switch {
	case status == http.StatusProxyAuthRequired:
		advice = "give it a valid login, as in http://USER:PASSWORD@HOST:PORT"
	case status >= http.StatusInternalServerError:
		advice = "check that it reaches that host"
	}
	what := fmt.Sprintf("does not connect to %s (%d %s)", host, status, http.StatusText(status))
	return r.failure(host, what, advice, nil)
}

func (r route) failure(host, what, advice string, cause error) error {
	if r.variable != "" {
		advice += ", or " + bypassAdvice(host)
	}
	return &ProxyError{fmt.Sprintf("%s %s; %s", r, what, advice), cause}
}

// Mention adds the proxy to the text of an error about the server at address, such as https://huggingface.co, unless
// the text names it already. It is for failures that a Transport does not see: a status, which may be the proxy's own,
// or a body that stalls or breaks off.
func Mention(text, address string) string {
	target, err := url.Parse(address)
	if err != nil {
		return text
	}
	r, _ := routeTo(target) // the request has failed with this error
	if r.proxy == nil || strings.Contains(text, r.String()) {
		return text
	}
	return fmt.Sprintf("%s (through %s)", text, r)
}

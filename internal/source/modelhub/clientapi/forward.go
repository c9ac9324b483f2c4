package clientapi

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/egress"
)

// ForwarderConfig configures a Forwarder.
type ForwarderConfig struct {
	// Upstream is the address of the hub, or of a mirror.
	Upstream string
	// Authorities are trusted for the upstream. nil means those of the system.
	Authorities *x509.CertPool
	// NetworkAdvice says what to do if the upstream does not answer, and TrustAdvice if its authority is unknown.
	NetworkAdvice, TrustAdvice string
	// ConnectTime limits how long a new connection may take. 0 means 30 s.
	ConnectTime time.Duration
	// Log is required.
	Log *slog.Logger
}

// Forwarder sends requests to the upstream, with the headers of their caller. It follows no
// redirect, so tokens reach no other host, and large files do not pass through it.
type Forwarder struct {
	cfg       ForwarderConfig
	upstream  *url.URL // without a login, or a slash at its end
	login     *url.Userinfo
	transport egress.Transport
}

// NewForwarder sends no request.
func NewForwarder(cfg ForwarderConfig) (*Forwarder, error) {
	u, err := url.Parse(strings.TrimRight(strings.TrimSpace(cfg.Upstream), "/"))
	isWeb := err == nil && (u.Scheme == "https" || u.Scheme == "http")
	if !isWeb || u.Host == "" || u.RawQuery != "" { // the address is not shown, because it may have a password
		return nil, errors.New("the upstream is no web address: set HF_ENDPOINT or MODELSCOPE_ENDPOINT to one such as https://huggingface.co")
	}
	transport := egress.NewTransport()
	transport.TLSClientConfig = &tls.Config{RootCAs: cfg.Authorities}
	if cfg.ConnectTime > 0 {
		transport.DialContext, transport.TLSHandshakeTimeout = (&net.Dialer{Timeout: cfg.ConnectTime}).DialContext, cfg.ConnectTime
	}
	transport.DisableCompression = true // clients compare Content-Length with the size of a file
	transport.MaxIdleConnsPerHost = 16  // clients download 8 files at once
	f := &Forwarder{cfg: cfg, upstream: u, login: u.User, transport: egress.Transport{Base: transport}}
	u.User = nil
	return f, nil
}

// Upstream returns the upstream's address, without a login. The caller must not change it.
func (f *Forwarder) Upstream() *url.URL { return f.upstream }

// Close closes idle connections.
func (f *Forwarder) Close() { f.transport.CloseIdleConnections() }

// namesRepository matches the writes whose answers have the address of a repository. huggingface_hub
// fails if that does not begin with its endpoint (RepoUrl in hf_api.py).
var namesRepository = regexp.MustCompile(`^/api/(repos/create$|\w+/.+/(commit/|duplicate$))`)

// ServeHTTP implements http.Handler.
func (f *Forwarder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodConnect {
		WriteError(w, http.StatusMethodNotAllowed, "this endpoint is no proxy")
		return
	}
	if err := f.forward(w, r, func(*http.Response) error { return nil }); err != nil {
		f.fail(w, r, err)
	}
}

// ErrDeclined means that a shared endpoint leaves a request to the hub itself.
var ErrDeclined = errors.New("the shared endpoint declines the request")

// Try forwards a request without a body. After an error, nothing was written. The error may be ErrDeclined.
func (f *Forwarder) Try(w http.ResponseWriter, r *http.Request) error {
	return f.forward(w, r, func(answer *http.Response) error {
		if answer.Header.Get(declinedHeader) != "" {
			return ErrDeclined
		}
		return nil
	})
}

// forward passes the answer on unless check returns an error.
func (f *Forwarder) forward(w http.ResponseWriter, r *http.Request, check func(*http.Response) error) (failure error) {
	self := "http://" + r.Host
	if r.TLS != nil {
		self = "https://" + r.Host
	}
	rewritesBody := r.Method == http.MethodPost && namesRepository.MatchString(r.URL.Path)
	proxy := httputil.ReverseProxy{
		Transport: f.transport, ErrorLog: slog.NewLogLogger(f.cfg.Log.Handler(), slog.LevelDebug),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(f.upstream)
			if f.login != nil {
				password, _ := f.login.Password()
				p.Out.SetBasicAuth(f.login.Username(), password)
			}
			if rewritesBody {
				p.Out.Header.Del("Accept-Encoding")
			}
		},
		ModifyResponse: func(answer *http.Response) error {
			if location := answer.Header.Get("Location"); location != "" {
				answer.Header.Set("Location", f.asSeenAt(self, location))
			}
			for i, link := range answer.Header["Link"] { // to the next page of a list
				answer.Header["Link"][i] = strings.ReplaceAll(link, "<"+f.upstream.String()+"/", "<"+self+"/")
			}
			keepCookies(answer.Header)
			if rewritesBody {
				return f.rewriteBody(answer, self)
			}
			return check(answer)
		},
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, err error) { failure = err },
	}
	proxy.ServeHTTP(w, r)
	return failure
}

// asSeenAt leads a redirect within the upstream back to this endpoint. Clients would drop their token
// for another host. They treat relative addresses differently, so those stay relative.
func (f *Forwarder) asSeenAt(self, location string) string {
	if rest, ok := strings.CutPrefix(location, f.upstream.String()+"/"); ok {
		return self + "/" + rest
	}
	if rest, ok := strings.CutPrefix(location, f.upstream.EscapedPath()+"/"); ok {
		return "/" + rest
	}
	return location
}

// keepCookies makes the cookies of an answer those of this endpoint. ModelScope's client stores its login as a cookie,
// and would drop one for another host, or for https.
func keepCookies(header http.Header) {
	for i, line := range header["Set-Cookie"] {
		if cookie, err := http.ParseSetCookie(line); err == nil {
			cookie.Domain, cookie.Secure = "", false
			header["Set-Cookie"][i] = cookie.String()
		}
	}
}

// rewriteBody replaces the upstream's address at the beginning of JSON strings.
func (f *Forwarder) rewriteBody(answer *http.Response, self string) error {
	const maxBody = 1 << 20
	defer answer.Body.Close()
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxBody+1))
	if err != nil {
		return err
	}
	if len(body) > maxBody {
		return errors.New("its answer has more than 1 MiB")
	}
	body = bytes.ReplaceAll(body, []byte(`"`+f.upstream.String()+"/"), []byte(`"`+self+"/"))
	answer.Body, answer.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	answer.Header.Set("Content-Length", strconv.Itoa(len(body)))
	return nil
}

// fail gets the errors of the transport, which have neither headers nor the query.
func (f *Forwarder) fail(w http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() != nil {
		return
	}
	advice := f.cfg.NetworkAdvice
	if clock := certs.ClockAdvice(err); clock != "" {
		err, advice = errors.New(egress.Mention("its certificate is not valid now", f.upstream.String())), clock
	} else if _, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err); isUntrusted {
		advice = f.cfg.TrustAdvice
	}
	f.cfg.Log.Warn("the upstream does not answer: "+advice, "upstream", f.upstream.Host, "error", err)
	Decline(w, http.StatusBadGateway, fmt.Sprintf("%s does not answer: %v: %s", f.upstream.Host, err, advice))
}

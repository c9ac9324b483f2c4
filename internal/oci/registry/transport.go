package registry

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

const (
	// quickHeader is how long a registry may take until the header of an answer arrives.
	quickHeader = 15 * time.Second
	// mirrorHeader is the same for a Shoal mirror, which holds some requests for 20 s.
	mirrorHeader = 30 * time.Second
	// slowHeader is the same for writes, and the longest such timeout for reads of blobs. Registries backed by object
	// stores hash or move a blob before they answer its last PUT. A mirror answers when its upstream has sent the first
	// byte. For blobs of other registries, see blobTimeouts.
	slowHeader = 5 * time.Minute
	// uploadPatience multiplies Config.Stall for uploads. A registry stops reading while it writes to its object store.
	uploadPatience = 4
)

// transport sends requests to one registry. Package pace ends those that make too little progress.
type transport struct {
	*Connections
	shared   bool          // other repositories use the connections, too
	mirror   bool          // the registry is a Shoal mirror
	stall    time.Duration // see Config.Stall
	live     *Liveness     // may be nil
	timeouts blobTimeouts
}

// newTransport returns the transport to the registry at host[:port].
func newTransport(host string, cfg Config) *transport {
	c := cfg.Connections
	if c == nil {
		c = newConnections(host, cfg)
	}
	return &transport{Connections: c, shared: cfg.Connections != nil, mirror: cfg.Namespace != "", stall: cfg.Stall, live: cfg.Liveness}
}

// Connections are open connections to one registry. Sharing them saves each repository its own TLS handshake.
type Connections struct {
	quick, slow *http.Transport // they differ in how long an answer may take
	guard       *addressGuard
	down, up    pace.Link
	distance    readahead.Distance
}

// MirrorConnections returns connections to a Shoal mirror at host:port. config is nil for plain HTTP.
func MirrorConnections(host string, config *tls.Config) *Connections {
	return newConnections(host, Config{PlainHTTP: config == nil, TLS: config, Namespace: host})
}

func newConnections(host string, cfg Config) *Connections {
	guard := newAddressGuard(host, cfg.PlainHTTP, !cfg.OnlyHTTPS)
	dial := guard.dial
	if cfg.Dial != nil {
		dial = func(ctx context.Context, _, _ string) (net.Conn, error) { return cfg.Dial(ctx) }
	}
	if cfg.Namespace != "" {
		dial = dialMirror(dial)
	}
	// An empty TLSNextProto turns HTTP/2 off. Several connections of HTTP/1.1 are faster than one of HTTP/2, where
	// all streams share the flow control.
	with := func(header time.Duration) *http.Transport {
		t := &http.Transport{
			DialContext:           dial,
			TLSClientConfig:       cfg.TLS,
			TLSHandshakeTimeout:   10 * time.Second,
			TLSNextProto:          map[string]func(string, *tls.Conn) http.RoundTripper{},
			MaxIdleConnsPerHost:   64,
			IdleConnTimeout:       60 * time.Second,
			ResponseHeaderTimeout: header,
			ExpectContinueTimeout: time.Second,
			DisableCompression:    true,
		}
		if cfg.isOfShoal() {
			return t
		}
		return egress.Follow(t)
	}
	if cfg.Namespace != "" {
		return &Connections{quick: with(mirrorHeader), slow: with(slowHeader), guard: guard}
	}
	return &Connections{quick: with(quickHeader), slow: with(slowHeader), guard: guard}
}

// Close closes the connections that no request uses.
func (c *Connections) Close() {
	c.quick.CloseIdleConnections()
	c.slow.CloseIdleConnections()
}

// CloseIdleConnections implements pace.Pool.
func (c *Connections) CloseIdleConnections() { c.Close() }

// CloseIdleConnections closes the connections that no request uses, unless they are shared.
func (t *transport) CloseIdleConnections() {
	if !t.shared {
		t.Close()
	}
}

// RoundTrip implements http.RoundTripper. A slow connection ends the transfer of a blob with pace.ErrSlow, if the
// request has a pace.Transfer. For other answers, RoundTrip replaces the connection itself.
func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if isUpload(req) || isBlobRead(req) {
		return t.sendWatched(req, watchersOf(req).transfer)
	}
	return t.fetchDocument(req)
}

// isUpload reports whether the body of a request is a stream, which can be sent only once.
func isUpload(req *http.Request) bool {
	return req.Body != nil && req.Body != http.NoBody && req.GetBody == nil
}

// isBlobRead reports whether a request is for a blob, also after redirects.
func isBlobRead(req *http.Request) bool {
	for req.Response != nil && req.Response.Request != nil {
		req = req.Response.Request
	}
	return req.Method == http.MethodGet && strings.HasSuffix(path.Dir(req.URL.Path), "/blobs")
}

// sendWatched sends a request once. transfer may be nil.
func (t *transport) sendWatched(req *http.Request, transfer *pace.Transfer) (*http.Response, error) {
	link, silence := &t.down, t.stall
	if isUpload(req) {
		link, silence = &t.up, uploadPatience*t.stall
	}
	ctx, watch := pace.Start(req.Context(), link, transfer, silence)
	if t.mirror {
		var answered func()
		ctx, answered = onLateHeader(ctx, watch.Wait)
		defer answered()
	}
	req = req.WithContext(ctx)
	if isUpload(req) {
		first, _, _ := strings.Cut(req.Header.Get("Content-Range"), "-")
		offset, _ := pullapi.ParseOffset(first)
		req.Body = watch.Upload(req.Body, offset, t.Connections)
	}
	resp, err := t.sendIfAlive(req)
	if err != nil || resp.Body == http.NoBody {
		watch.Stop()
		return resp, watch.Explain(err)
	}
	resp.Body = watch.Answer(resp, t.Connections)
	return resp, nil
}

// sendIfAlive sends a request, unless its host is known to be silent. It tells the Liveness what the host sends.
func (t *transport) sendIfAlive(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	var ping func(context.Context) error
	if t.mirror {
		ping = func(ctx context.Context) error { return t.ping(ctx, req.URL) }
	}
	connections := t.choose(req)
	slow := connections == t.slow || strings.Contains(req.URL.Path, "/blobs/") && req.Method != http.MethodHead
	call, err := t.live.start(req.URL.Host, slow, cancel, ping) //nolint:contextcheck // it outlives the request
	if err != nil {
		cancel(nil)
		if req.Body != nil {
			req.Body.Close()
		}
		return nil, err
	}
	answered := func(error) {}
	if connections == t.slow && req.Method == http.MethodGet && !t.mirror {
		answered = t.limitBlobWait(ctx, cancel, call, req.URL)
	}
	asked := time.Now()
	resp, err := send(connections, req.WithContext(ctx))
	answered(err)
	if err != nil {
		err = whyCanceled(ctx, err)
		call.end(err)
		cancel(nil)
		if timedOut(err) {
			t.Close() // if the machine was lost, its address may belong to another one now, which only new connections reach
		}
		return nil, err
	}
	call.noteAnswer()
	t.distance.Note(time.Since(asked))
	if resp.Body == http.NoBody {
		call.end(nil)
		cancel(nil)
		return resp, nil
	}
	resp.Body = &liveBody{ReadCloser: resp.Body, ctx: ctx, cancel: cancel, call: call}
	return resp, nil
}

// choose returns the connections for a request: slow for writes and blobs.
func (t *transport) choose(req *http.Request) *http.Transport {
	if req.Method == http.MethodPut || req.Method == http.MethodPatch ||
		req.Method == http.MethodGet && strings.Contains(req.URL.Path, "/blobs/") {
		return t.slow
	}
	return t.quick
}

// send sends a request. If a proxy forwards it, the address guard must not check the proxy's address.
func send(connections *http.Transport, req *http.Request) (*http.Response, error) {
	if connections.Proxy == nil {
		return connections.RoundTrip(req)
	}
	if proxy, err := connections.Proxy(req); err == nil && proxy != nil {
		req = req.WithContext(context.WithValue(req.Context(), proxied{}, true))
	}
	return egress.Transport{Base: connections}.RoundTrip(req)
}

// ping sends a request to /v2/, which a registry can answer at once.
func (t *transport) ping(ctx context.Context, at *url.URL) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at.Scheme+"://"+at.Host+"/v2/", http.NoBody)
	if err != nil {
		return err
	}
	resp, err := send(t.quick, req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// liveBody is the body of an answer. Its bytes show that the host is alive.
type liveBody struct {
	io.ReadCloser
	ctx    context.Context // of the request: Read takes no context
	cancel context.CancelCauseFunc
	call   *call
}

// Read implements io.Reader.
func (b *liveBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if n > 0 {
		b.call.noteBytes()
	}
	if err != nil {
		b.call.end(nil)
		if !errors.Is(err, io.EOF) {
			err = whyCanceled(b.ctx, err)
		}
	}
	return n, err
}

// Close implements io.Closer.
func (b *liveBody) Close() error {
	defer b.cancel(nil)
	b.call.end(nil)
	return b.ReadCloser.Close()
}

// errStalled means that a registry sent nothing for too long.
var errStalled = pace.ErrStalled

// whyCanceled returns why this package canceled a request. If it did not, it returns err.
func whyCanceled(ctx context.Context, err error) error {
	cause := context.Cause(ctx)
	if _, silent := errors.AsType[*silentError](cause); silent || errors.Is(cause, errStalled) {
		return cause
	}
	return err
}

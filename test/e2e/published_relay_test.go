package e2e

import (
	"bytes"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// hubRelay lets a test cluster, which has no route to the outside, read a model hub. It counts the bytes of each
// model's files. The client still follows redirects itself, but through the relay, so a CDN's bytes count, too.
type hubRelay struct {
	*httptest.Server
	hub *url.URL

	mu        sync.Mutex
	redirects map[string]relayed // by path and query
	requests  int
	sent      map[string]int64 // by model
}

// relayed is where a request goes. Its model is empty unless it asks for a file.
type relayed struct {
	to    *url.URL
	model string
}

var fileOfModel = regexp.MustCompile(`^/([^/]+/[^/]+)/resolve/`)

func startHubRelay(t *testing.T, l net.Listener, hub string) *hubRelay {
	t.Helper()
	address, err := url.Parse(hub)
	must(t, err)
	h := &hubRelay{hub: address, redirects: map[string]relayed{}, sent: map[string]int64{}}
	h.Server = &httptest.Server{Listener: l, Config: &http.Server{Handler: h, ConnState: limitWriteBuffer}}
	h.Start()
	t.Cleanup(h.Close)
	return h
}

// limitWriteBuffer keeps the count close to what the client has read. A client that wants only the header of a file
// hangs up early, and Linux would have taken up to 4 MiB by then.
func limitWriteBuffer(conn net.Conn, state http.ConnState) {
	if tcp, ok := conn.(*net.TCPConn); ok && state == http.StateNew {
		_ = tcp.SetWriteBuffer(128 << 10) // fails only if the connection is closed
	}
}

// ServeHTTP implements http.Handler.
func (h *hubRelay) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	route := h.route(r.URL)
	proxy := httputil.ReverseProxy{
		Rewrite:  func(r *httputil.ProxyRequest) { r.Out.URL, r.Out.Host = route.to, "" },
		ErrorLog: log.New(io.Discard, "", 0), // the client reports what has failed
		ModifyResponse: func(answer *http.Response) error {
			if next, err := answer.Location(); err == nil {
				h.mu.Lock()
				defer h.mu.Unlock()
				h.redirects[next.RequestURI()] = relayed{next, route.model}
				answer.Header.Set("Location", next.RequestURI())
			} else if route.model != "" {
				answer.Body = relayedFile{answer.Body, h, route.model}
			}
			return nil
		},
	}
	proxy.ServeHTTP(w, r)
}

// route counts a request, and returns where it goes.
func (h *hubRelay) route(asked *url.URL) relayed {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.requests++
	if route, ok := h.redirects[asked.RequestURI()]; ok {
		return route
	}
	to := *asked
	to.Scheme, to.Host = h.hub.Scheme, h.hub.Host
	if found := fileOfModel.FindStringSubmatch(asked.Path); found != nil {
		return relayed{&to, found[1]}
	}
	return relayed{to: &to}
}

// counts returns the number of all requests, and the bytes of files by model.
func (h *hubRelay) counts() (requests int, sent map[string]int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.requests, maps.Clone(h.sent)
}

type relayedFile struct {
	io.ReadCloser
	relay *hubRelay
	model string
}

// Read implements io.Reader.
func (f relayedFile) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	f.relay.mu.Lock()
	defer f.relay.mu.Unlock()
	f.relay.sent[f.model] += int64(n)
	return n, err
}

// TestHubRelay: the relay counts files behind both redirects of Hugging Face: to itself, and to its storage.
func TestHubRelay(t *testing.T) {
	hub := modelhubtest.Start(modelhubtest.Config{})
	t.Cleanup(hub.Close)
	model := newModel("relayed", 1<<20)
	hub.Commit("Acme/Tiny", model.files)
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	relay := startHubRelay(t, l, hub.HuggingFace)
	source, err := modelhub.HuggingFace(modelhub.Config{Model: "Acme/Tiny", Endpoint: relay.URL})
	must(t, err)
	defer source.Close()
	_, err = source.List(within(t))
	must(t, err)
	for name, want := range model.files {
		file, err := source.Open(within(t), name, 0, readahead.Caller{})
		must(t, err)
		got, err := io.ReadAll(file)
		file.Close()
		if err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%s does not arrive as it is: %v", name, err)
		}
	}
	if _, sent := relay.counts(); !maps.Equal(sent, map[string]int64{"Acme/Tiny": model.size()}) {
		t.Errorf("the relay has counted %v, want %d bytes", sent, model.size())
	}
}

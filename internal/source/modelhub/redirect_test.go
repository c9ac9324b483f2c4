package modelhub

import (
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// TestEndpointThatRedirects reads through a mirror that sends every request on to the hub.
func TestEndpointThatRedirects(t *testing.T) {
	const staysBehind = "this endpoint redirects there, and a token stays behind"
	for what, tc := range map[string]struct {
		access   modelhubtest.Access
		revision string
		part     string // requests whose URL has it get the status
		status   int
		want     string // in the error
		missing  bool
	}{
		"a public model":     {},
		"a gated model":      {access: modelhubtest.Gated, want: staysBehind},
		"a private model":    {access: modelhubtest.Private, want: staysBehind, missing: true},
		"a private file":     {part: "f.bin", status: 404, want: staysBehind, missing: true},
		"a rate limit":       {part: "/api/", status: 429, want: staysBehind},
		"a missing revision": {revision: "v9", want: "revision", missing: true},
		"the storage":        {part: "/lfs?", status: 403, want: "the storage 127.0.0.1"},
	} {
		t.Run(what, func(t *testing.T) {
			each(t, func(t *testing.T, b *bed, kind string) {
				b.Commit(name, map[string][]byte{"f.bin": {1}})
				b.Restrict(name, tc.access)
				watch := func(r *http.Request) faults.Fault {
					if r.Header.Get("Authorization")+r.Header.Get("Cookie") != "" {
						t.Errorf("%s got the token", r.URL)
					}
					if !strings.Contains(r.RequestURI, tc.part) {
						return faults.Fault{}
					}
					return faults.Fault{Status: tc.status, Header: http.Header{"Retry-After": {"0"}}}
				}
				b.fault.Store(&watch)
				direct := b.open(t, kind, func(c *Config) { c.Revision = tc.revision })
				_, err := listAndRead(t, behindRedirect(t, direct), "f.bin")
				switch tc.want {
				case "":
					if err != nil {
						t.Error(err)
					}
				case staysBehind:
					explained(t, err, staysBehind, "the endpoint "+direct.cfg.Endpoint, direct.hub.endpointEnv)
				default:
					explained(t, err, tc.want)
				}
				if errors.Is(err, fs.ErrNotExist) != tc.missing || errors.Is(err, source.ErrChanged) {
					t.Errorf("%v has the wrong cause", err)
				}
			})
		})
	}
}

// behindRedirect returns a source like direct, whose endpoint redirects to that of direct.
func behindRedirect(t *testing.T, direct *Source) *Source {
	t.Helper()
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, direct.cfg.Endpoint+r.RequestURI, http.StatusPermanentRedirect)
	}))
	t.Cleanup(mirror.Close)
	cfg := direct.cfg
	cfg.Endpoint = mirror.URL
	s, err := newSource(direct.hub, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// TestRedirectToHTTPS: the host is the same, but the token is only for the endpoint's scheme.
func TestRedirectToHTTPS(t *testing.T) {
	s, err := HuggingFace(Config{Model: name, Endpoint: "http://hub.invalid", Token: "THE-HF"})
	if err != nil {
		t.Fatal(err)
	}
	s.client.Transport = inMemory(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Scheme == "http" {
			http.Redirect(w, r, "https://hub.invalid"+r.URL.Path, http.StatusMovedPermanently)
			return
		}
		w.WriteHeader(http.StatusUnauthorized)
	})
	_, err = s.List(t.Context())
	explained(t, err, "the endpoint https://hub.invalid", "a token stays behind")
}

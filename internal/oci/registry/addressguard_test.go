package registry

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestAddressGuard: to which addresses a registry may lead, depending on its own address.
func TestAddressGuard(t *testing.T) {
	for _, tt := range []struct {
		registry string
		trusted  bool
		to       string
		want     bool
	}{
		{"203.0.113.1", false, "198.51.100.7", true},
		{"203.0.113.1", false, "10.1.2.3", false},
		{"203.0.113.1", true, "10.1.2.3", true},
		{"203.0.113.1", true, "127.0.0.1", false},
		{"203.0.113.1", true, "169.254.169.254", false},
		{"203.0.113.1", true, "::ffff:169.254.169.254", false},
		{"10.0.0.1", false, "100.64.0.9", true}, // a registry in a cloud's network, and its object store
		{"10.0.0.1", true, "100.100.100.200", false},
		{"10.0.0.1", true, "fe80::1", false},
		{"127.0.0.1", false, "127.0.0.2", true},
		{"", true, "127.0.0.1", false},
	} {
		g := newAddressGuard("registry.example.com", false, tt.trusted)
		if tt.registry != "" {
			g.noteRegistry("127.0.0.1:443") // an address that its name server added
			g.noteRegistry(tt.registry + ":443")
		}
		err := g.check("elsewhere", netip.AddrPortFrom(netip.MustParseAddr(tt.to), 443).String())
		if (err == nil) != tt.want {
			t.Errorf("from %q (trusted: %v) to %s: %v", tt.registry, tt.trusted, tt.to, err)
		}
	}
}

// TestRedirectInside: a redirect to a service of the machine is not followed. The registry of this test is on the
// machine, too. So the test first records a public address for it.
func TestRedirectInside(t *testing.T) {
	var asked atomic.Int32
	inside := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Add(1) }))
	defer inside.Close()
	repo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, inside.URL+"/secret?X-Signature=key", http.StatusTemporaryRedirect)
	}))
	repo.transport.guard.noteRegistry("203.0.113.1:443")
	_, err := repo.Resolve(wait.Context(t), "v1")
	if _, refused := errors.AsType[*internalAddressError](err); !refused || asked.Load() > 0 {
		t.Errorf("%d requests inside: %v", asked.Load(), err)
	}
	if strings.Contains(fmt.Sprint(err), "X-Signature") {
		t.Errorf("the error shows the query: %v", err)
	}
}

// TestErrorsHideQueries: the queries of redirects give access to objects, so they must not be in logs.
func TestErrorsHideQueries(t *testing.T) {
	blob, desc := blobOf(1000)
	storage := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/refuses" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		panic(http.ErrAbortHandler)
	}))
	defer storage.Close()
	for _, path := range []string{"/refuses", "/breaks"} {
		repo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, storage.URL+path+"?X-Signature=key&X-Expires=600", http.StatusTemporaryRedirect)
		}))
		_, ranged := repo.OpenRange(wait.Context(t), desc, 0, int64(len(blob)))
		_, manifest := repo.ReadManifest(wait.Context(t), desc)
		_, resolved := repo.Resolve(wait.Context(t), "v1")
		for _, err := range []error{ranged, manifest, resolved} {
			if err == nil || strings.Contains(err.Error(), "X-") || !strings.Contains(err.Error(), path) {
				t.Errorf("%s: %v", path, err)
			}
		}
	}
}

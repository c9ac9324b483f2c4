package hub

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/builtin/server"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// startBuiltIn returns the hub's client of a real built-in registry, which calls before ahead of each request.
func startBuiltIn(t *testing.T, before func(*http.Request), change ...func(*server.Config)) *builtin.Client {
	issue := newIssuer(t)
	cfg := server.Config{Dir: t.TempDir(), Room: func() (int64, error) { return 1 << 30, nil }, Logins: refuseLogins}
	for _, c := range change {
		c(&cfg)
	}
	s, err := server.New(t.Context(), cfg)
	must(t, err)
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		before(r)
		s.ServeHTTP(w, r)
	}))
	front.TLS = issue(certs.Registry).MixedServer()
	front.StartTLS()
	t.Cleanup(func() { front.Close(); s.Close() })
	return &builtin.Client{
		Dial: builtin.DialTo(front.Listener.Addr().String()), TLS: issue(certs.Controller).Client(certs.Registry),
	}
}

// TestSigningOutlastsACollection: the end of a packing makes the built-in registry collect garbage within a second,
// which is when the hub signs.
func TestSigningOutlastsACollection(t *testing.T) {
	h, ctx := newSigningHub(t, "enforce"), wait.Context(t)
	h.signs("hf://Qwen/*")
	var other atomic.Pointer[registry.Repository]
	var reserved, ended atomic.Int64
	client := startBuiltIn(t, func(r *http.Request) {
		switch repo := other.Load(); {
		case repo == nil || !strings.HasPrefix(r.URL.Path, "/v2/prod/"):
		case r.Method == http.MethodDelete && strings.Contains(r.URL.Path, registry.ReservationsPath):
			ended.Add(1)
		case strings.Contains(r.URL.Path, registry.ReservationsPath):
			reserved.Add(1)
		case r.Method == http.MethodPut: // the first call requests a collection, and the second one runs it
			_, _ = repo.EndReservation(ctx, "v1"), repo.Reserve(ctx, "v1", 0)
		}
	})
	open := func(name string) *registry.Repository {
		repo, err := client.Open(name, registry.Config{})
		must(t, err)
		t.Cleanup(repo.Close)
		return repo
	}
	packed, err := publish.Pack(ctx, publish.PackConfig{Source: h.main, Target: open("prod/m"), Tag: "v1", AllowIncomplete: true})
	must(t, err)
	other.Store(open("other/m"))
	h.packer.Registries.BuiltIn = client
	task := packing.CopyTask{Namespace: "prod", Digest: packed.Image.Digest(), To: registries.BuiltInLocation(h.md)}
	for range 2 { // the second run has nothing to write
		var state signatureState
		must(t, h.signAndCheck(ctx, task, observedSignatures{key: h.cfg.Signing.Key, proven: true}, true, &state))
		must(t, state.signErr)
		if state.lacksOwn || state.answer.signer == "" || reserved.Load() != 1 || ended.Load() != 1 {
			t.Fatalf("%d reservations were made and %d ended, with the result %+v", reserved.Load(), ended.Load(), state)
		}
	}
}

// newIssuer returns a function that issues certificates of one authority.
func newIssuer(t *testing.T) func(certs.Role) *certs.Bundle {
	ca := filepath.Join(t.TempDir(), "ca")
	must(t, certs.CreateCA(ca))
	return func(role certs.Role) *certs.Bundle {
		dir := t.TempDir()
		must(t, certs.Issue(ca, dir, certs.Identity{Role: role}))
		bundle, err := certs.Load(dir)
		must(t, err)
		return bundle
	}
}

func refuseLogins(context.Context, string, string) (builtin.Grant, error) {
	return builtin.Grant{}, server.ErrRefused
}

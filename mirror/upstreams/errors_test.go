package upstreams

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// noLogin is the error of a source of credentials.
type noLogin struct{ refused bool }

func (noLogin) Error() string   { return "no credentials: do this" }
func (e noLogin) Refused() bool { return e.refused }
func (noLogin) NoKeys() bool    { return false }

// TestErrorWithoutCredentials: if there are no credentials, the error has the advice of their source. The source also
// decides whether asking again can help.
func TestErrorWithoutCredentials(t *testing.T) {
	for refused, down := range map[bool]bool{true: false, false: true} {
		err := WrapError(Repository{Upstream: "reg.example.com", Name: "a/b"}, fmt.Errorf("GET https://x: %w", noLogin{refused}))
		var told *UpstreamError
		if !errors.As(err, &told) || told.Down() != down {
			t.Errorf("refused %v: %#v", refused, err)
		}
		if got, want := err.Error(), "upstream registry reg.example.com, repository a/b: no credentials: do this"; got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// TestRefusalNamesTheLoginThatWasSent: configured credentials replace those of the role, so more rights for the role
// would not help.
func TestRefusalNamesTheLoginThatWasSent(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", "Basic")
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer web.Close()
	login := func(c auth.Credential) auth.CredentialFunc {
		return func(context.Context, string) (auth.Credential, error) { return c, nil }
	}
	ofRole := login(auth.Credential{Username: "temporary", Password: "p"})
	for want, configured := range map[string]auth.Credential{
		"allow that role":                  auth.EmptyCredential,
		"correct them in mirror.upstreams": {Username: "configured", Password: "p"},
	} {
		set, err := NewSet(SetConfig{
			Upstreams: []Upstream{{Name: "reg.test", Registry: web.Listener.Addr().String(), PlainHTTP: true, Credential: registry.ByHost(login(configured))}},
			Parallel:  1, Retry: registry.Retry{Tries: 1}, Logins: NewLogins(ofRole),
			ACR: func(string, string) (auth.CredentialFunc, error) { return ofRole, nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(set.Close)
		up, _ := set.Find("reg.test")
		for _, account := range []Account{ECRAccount, ACRPrefix + "cri-1"} {
			repo := Repository{Upstream: "reg.test", Name: "team/model", account: account}
			client, err := up.Client(repo)
			if err != nil {
				t.Fatal(err)
			}
			_, err = client.Resolve(wait.Context(t), "v1")
			if got := fmt.Sprint(up.Explain(repo, err)); !strings.Contains(got, want) {
				t.Errorf("%s: want %q in: %s", account, want, got)
			}
		}
	}
}

// TestErrorOfSilentRegistry: a registry that does not answer counts as down. If the caller's own context ends, it
// does not.
func TestErrorOfSilentRegistry(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer server.Close()
	ask := func(ctx context.Context, headerTimeout time.Duration) error {
		client := &http.Client{Transport: &http.Transport{ResponseHeaderTimeout: headerTimeout}}
		defer client.CloseIdleConnections()
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Do(req)
		if err == nil {
			resp.Body.Close()
		}
		return WrapError(Repository{Upstream: "reg.example.com", Name: "a/b"}, err)
	}
	err := ask(wait.Context(t), time.Millisecond)
	if told, ok := errors.AsType[*UpstreamError](err); !ok || !told.Down() {
		t.Errorf("a registry that is silent: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := ask(ctx, time.Minute); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a caller whose context ended: %v", err)
	} else if _, told := errors.AsType[*UpstreamError](err); told {
		t.Errorf("the registry counts as down although the caller's context ended: %v", err)
	}
}

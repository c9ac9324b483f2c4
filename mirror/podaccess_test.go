package mirror

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// tokenRegistry is a registry with a token server. Each token opens one repository, or all.
type tokenRegistry struct {
	t   *testing.T
	url string

	mu     sync.Mutex
	tokens map[string]string // the repository that each token opens; "*" means all
	heads  int               // number of HEAD requests without the mirror's own token
	basics []string          // passwords that the registry received
}

// insufficient is added to the challenge if the token is valid for another repository only.
const insufficient = `,error="insufficient_scope"`

const gatedManifest = `{"schemaVersion":2,"mediaType":"` + ocispec.MediaTypeImageManifest + `","layers":[]}`

func newTokenRegistry(t *testing.T) *tokenRegistry {
	t.Helper()
	r := &tokenRegistry{t: t, tokens: map[string]string{"mirror": "*", "alice": "team/private", "bob": "team/other"}}
	server := httptest.NewServer(r)
	server.Config.SetKeepAlivesEnabled(false) // an open connection would stop the clock of synctest
	t.Cleanup(server.Close)
	r.url = server.URL
	return r
}

func (r *tokenRegistry) host() string { return strings.TrimPrefix(r.url, "http://") }

func (r *tokenRegistry) challenge(repository string) string {
	return fmt.Sprintf(`Bearer realm="%s/token",service="reg.test",scope="repository:%s:pull"`, r.url, repository)
}

// ServeHTTP implements http.Handler.
func (r *tokenRegistry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if req.URL.Path == "/token" {
		if user, password, ok := req.BasicAuth(); !ok || user != "mirror" || password != "own" {
			http.Error(w, "who are you", http.StatusUnauthorized)
			return
		}
		fmt.Fprint(w, `{"token":"mirror"}`)
		return
	}
	repository, _, ok := strings.Cut(strings.TrimPrefix(req.URL.Path, "/v2/"), "/manifests/")
	if !ok {
		http.NotFound(w, req)
		return
	}
	if _, _, basic := req.BasicAuth(); basic {
		r.basics = append(r.basics, req.Header.Get("Authorization"))
	}
	if req.Method == http.MethodHead && req.Header.Get("Authorization") != "Bearer mirror" {
		r.heads++
	}
	opens := r.tokens[strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")]
	if opens != "*" && opens != repository {
		challenge := r.challenge(repository)
		if opens != "" { // a token of this registry
			challenge += insufficient
		}
		w.Header().Set("Www-Authenticate", challenge)
		http.Error(w, `{"errors":[{"code":"UNAUTHORIZED"}]}`, http.StatusUnauthorized)
		return
	}
	w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
	w.Header().Set("Docker-Content-Digest", digest.FromString(gatedManifest).String())
	fmt.Fprint(w, gatedManifest)
}

func (r *tokenRegistry) revoke(token string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.tokens, token)
}

// TestPodTokens: containerd gets a manifest if upstream accepts its token for the repository. Otherwise it gets
// upstream's challenge, or a 404, after which it asks upstream itself.
func TestPodTokens(t *testing.T) {
	up := newTokenRegistry(t)
	m, err := New(Config{Dir: t.TempDir(), Retry: testRetry(), Upstreams: []Upstream{{
		Name: "reg.test", Registry: up.host(), PlainHTTP: true,
		Credential: registry.ByHost(auth.StaticCredential(up.host(), auth.Credential{Username: "mirror", Password: "own"})),
	}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	run(t, m.Run)
	server := httptest.NewServer(m.Handler())
	t.Cleanup(server.Close)
	t.Cleanup(http.DefaultClient.CloseIdleConnections)
	ask := func(repository, authorization string, client bool) *http.Response {
		t.Helper()
		req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, server.URL+"/v2/"+repository+"/manifests/v1", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		if client {
			req.Header.Set(pullapi.ClientHeader, "1")
		}
		if authorization != "" {
			req.Header.Set("Authorization", authorization)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp
	}
	for name, c := range map[string]struct {
		repository, authorization string
		status                    int
		reason                    string // in the challenge
	}{
		"no token":                   {"team/private", "", 401, ""},
		"the right token":            {"team/private", "Bearer alice", 200, ""},
		"another repository's token": {"team/private", "Bearer bob", 401, insufficient},
		"a token for elsewhere":      {"team/other", "Bearer alice", 401, insufficient},
		"a made-up token":            {"team/private", "Bearer guess", 404, ""},
		"a password":                 {"team/private", "Basic dXNlcjpwYXNzd29yZA==", 404, ""},
	} {
		for range 2 { // the second answer is remembered
			resp := ask(c.repository, c.authorization, true)
			if resp.StatusCode != c.status {
				t.Errorf("%s: %s, want %d", name, resp.Status, c.status)
			}
			if got := resp.Header.Get("Www-Authenticate"); c.status == 401 && got != up.challenge(c.repository)+c.reason || c.status != 401 && got != "" {
				t.Errorf("%s: challenge %q", name, got)
			}
			if got := resp.Header.Get(pullapi.AccessHeader); (got == pullapi.Granted) != (c.status == 200) {
				t.Errorf("%s: access %q", name, got)
			}
		}
	}
	if len(up.basics) > 0 {
		t.Errorf("a client's password went on to the registry: %d times", len(up.basics))
	}
	// An accepted token is not checked again at once.
	up.mu.Lock()
	heads := up.heads
	up.mu.Unlock()
	if resp := ask("team/private", "Bearer alice", true); resp.StatusCode != 200 || up.heads != heads {
		t.Errorf("asked again: %s, %d more questions", resp.Status, up.heads-heads)
	}
	// If a node preloads a model, the mirror uses its own credentials.
	resp := ask("team/private", "", false)
	if resp.StatusCode != 200 || resp.Header.Get(pullapi.AccessHeader) != "" {
		t.Errorf("a node: %s, access %q", resp.Status, resp.Header.Get(pullapi.AccessHeader))
	}
}

// TestRevokedToken: a revoked token works until upstream is asked again, which happens after a minute.
func TestRevokedToken(t *testing.T) {
	up := newTokenRegistry(t)
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m, err := New(Config{Dir: dir, Retry: testRetry(), Upstreams: []Upstream{{
			Name: "reg.test", Registry: up.host(), PlainHTTP: true,
			Credential: registry.ByHost(auth.StaticCredential(up.host(), auth.Credential{Username: "mirror", Password: "own"})),
		}}})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- m.Run(ctx) }()
		ask := func() int {
			req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v2/team/private/manifests/v1", http.NoBody)
			req.Header.Set(pullapi.ClientHeader, "1")
			req.Header.Set("Authorization", "Bearer alice")
			w := httptest.NewRecorder()
			m.Handler().ServeHTTP(w, req)
			return w.Code
		}
		if status := ask(); status != http.StatusOK {
			t.Errorf("before it is revoked: %d", status)
		}
		up.revoke("alice")
		time.Sleep(time.Minute - time.Second)
		if status := ask(); status != http.StatusOK {
			t.Errorf("while it is remembered: %d", status)
		}
		time.Sleep(time.Second)
		if status := ask(); status != http.StatusNotFound {
			t.Errorf("a minute after it was accepted: %d", status)
		}
		cancel()
		if err := errors.Join(<-ended, m.Close()); err != nil {
			t.Error(err)
		}
	})
}

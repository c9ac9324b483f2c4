package mirror

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

// trustTestServers adds the certificate of httptest to the system's authorities. The mirror accepts no others for
// registries that replicas name. It returns the file with the certificate.
func trustTestServers() (string, error) {
	file, err := os.CreateTemp("", "shoal-mirror-test-*.crt")
	if err != nil {
		return "", err
	}
	defer file.Close()
	if err := pem.Encode(file, &pem.Block{Type: "CERTIFICATE", Bytes: testCertificate().Certificate[0]}); err != nil {
		return "", err
	}
	return file.Name(), os.Setenv("SSL_CERT_FILE", file.Name())
}

// testCertificate is valid for 127.0.0.1.
func testCertificate() tls.Certificate {
	web := httptest.NewTLSServer(http.NotFoundHandler())
	defer web.Close()
	return web.TLS.Certificates[0]
}

// TestRegistriesThatReplicasName: the mirror serves a registry as long as a replica names it.
func TestRegistriesThatReplicasName(t *testing.T) {
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) { c.Tracker = tracker })
	secure, err := registryserver.New(registryserver.Config{Dir: t.TempDir(), TLS: &tls.Config{Certificates: []tls.Certificate{testCertificate()}}})
	if err != nil {
		t.Fatal(err)
	}
	run(t, secure.Run)
	named := secure.Addr().String()
	expect := func(when, registry string, status int, says string) {
		t.Helper()
		got := r.get("/v2/some/model/manifests/v1?ns=" + registry)
		if got.status != status || !strings.Contains(string(got.body), says) {
			t.Errorf("%s, %s: %d %s, want %d with %q", when, registry, got.status, got.body, status, says)
		}
	}
	const unserved = "this mirror does not serve the registry"
	expect("at first", named, http.StatusNotFound, unserved)

	tracker.reply(t, wire.DesiredReply{Registries: map[string][]string{"one": {named, "reg.example.com"}}})
	expect("named", named, http.StatusNotFound, "MANIFEST_UNKNOWN") // the registry's own answer
	expect("named and configured", "reg.example.com", http.StatusNotFound, "MANIFEST_UNKNOWN")
	expect("another", "other.example.com", http.StatusNotFound, unserved)
	if up, err := r.mirror.upstreams.Find("reg.example.com"); err != nil || !up.Trusted() {
		t.Error("a replica's name overrides how a registry is configured")
	}

	// A mirror that starts while the tracker does not answer serves the same registries.
	r.mirror.desiredWriter.Wait()
	again, err := upstreams.NewSet(upstreams.SetConfig{Parallel: 1, File: filepath.Join(r.mirror.cfg.Dir, "registries.json")})
	if err != nil {
		t.Fatal(err)
	}
	loadErr := again.Load()
	if _, err := again.Find(named); err != nil || loadErr != nil {
		t.Errorf("after a restart: %v, %v", loadErr, err)
	}

	tracker.reply(t, wire.DesiredReply{Partial: true, Registries: map[string][]string{"two": nil}})
	expect("while its cluster is missing", named, http.StatusNotFound, "MANIFEST_UNKNOWN")
	tracker.reply(t, wire.DesiredReply{Partial: true, Registries: map[string][]string{"one": nil}})
	expect("when no replica names it", named, http.StatusNotFound, unserved)
	expect("still configured", "reg.example.com", http.StatusNotFound, "MANIFEST_UNKNOWN")
}

// TestNamedRegistriesLeadNowhereElse: anybody can run a registry that a replica names. It must not redirect the
// mirror to services of the mirror's own machine, such as those that give out credentials by plain HTTP.
func TestNamedRegistriesLeadNowhereElse(t *testing.T) {
	var asked atomic.Int32
	inside := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		fmt.Fprint(w, `{"token":"secret"}`)
	}))
	t.Cleanup(inside.Close)
	evil := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/redirect/") {
			http.Redirect(w, r, inside.URL, http.StatusTemporaryRedirect)
			return
		}
		w.Header().Set("Www-Authenticate", `Bearer realm="`+inside.URL+`",service="s"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	t.Cleanup(evil.Close)
	r := newRig(t, func(c *Config) { c.Tracker = make(fakeTracker) })
	name := strings.TrimPrefix(evil.URL, "https://")
	if err := r.mirror.upstreams.SetNamed(map[string][]string{"": {name}}, false); err != nil {
		t.Fatal(err)
	}
	for _, repository := range []string{"redirect", "token"} {
		for _, client := range []string{"", "containerd"} {
			req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, r.url+"/v2/a/"+repository+"/manifests/v1?ns="+name, http.NoBody)
			if err != nil {
				t.Fatal(err)
			}
			if client != "" {
				req.Header.Set(pullapi.ClientHeader, client)
			}
			resp, err := r.client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode < 400 {
				t.Errorf("%s: %s", repository, resp.Status)
			}
		}
	}
	if n := asked.Load(); n > 0 {
		t.Errorf("a service of the machine got %d requests", n)
	}
}

// TestNamedRegistriesShareNothing: a registry that a replica names can claim to have every blob. It must not give
// access to a blob that the mirror has from another registry. It must not delay that blob either by sending its own
// slowly.
func TestNamedRegistriesShareNothing(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Tracker = make(fakeTracker) })
	private, content := r.push(5000)
	slow, slowContent := r.push(5000)
	hang := make(chan struct{})
	evil := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/manifests/") {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		w.Header().Set("Content-Length", "5000")
		if r.Method == http.MethodHead {
			return
		}
		if strings.HasSuffix(r.URL.Path, slow.String()) {
			_ = http.NewResponseController(w).Flush()
			<-hang
		}
		_, _ = w.Write(make([]byte, 5000))
	}))
	t.Cleanup(evil.Close)
	t.Cleanup(func() { close(hang) })
	name := strings.TrimPrefix(evil.URL, "https://")
	if err := r.mirror.upstreams.SetNamed(map[string][]string{"": {name}}, false); err != nil {
		t.Fatal(err)
	}

	r.pushImage("v1", private)
	manifest := r.get("/v2/" + repoName + "/manifests/v1")
	if got := r.get(blobPath(private)); !bytes.Equal(got.body, content) {
		t.Fatalf("%d %v", got.status, got.err)
	}
	r.do(wait.Context(t), http.MethodHead, blobPath(private)+"?ns="+name)
	if got := r.get(blobPath(private) + "?ns=" + name); bytes.Equal(got.body, content) {
		t.Error("a named registry gives access to a blob of another one")
	}
	of := digest.FromBytes(manifest.body)
	r.do(wait.Context(t), http.MethodHead, blobPath(of)+"?ns="+name)
	if got := r.get("/v2/" + repoName + "/manifests/" + of.String() + "?ns=" + name); got.status != http.StatusNotFound {
		t.Errorf("a named registry gives access to a manifest of another one: %d", got.status)
	}

	ctx, cancel := context.WithCancel(wait.Context(t))
	defer cancel()
	blob, err := r.mirror.Blob(ctx, Repository{Upstream: name, Name: repoName}, slow)
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	ctx, cancel = context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if got := r.do(ctx, http.MethodGet, blobPath(slow)); !bytes.Equal(got.body, slowContent) {
		t.Errorf("a named registry that sends a blob slowly delays the configured one: %d %v", got.status, got.err)
	}
}

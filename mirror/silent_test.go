package mirror

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/registryserver"
)

// TestSilentUpstream: containerd gets an answer after 10 s if the registry accepts connections but does not answer.
func TestSilentUpstream(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.pushTag("v1", "config")
	gate := make(chan struct{})
	t.Cleanup(func() { close(gate) })
	r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Wait: gate} })
	got := r.get(manifestPath("v1"), pullapi.ClientHeader, pullapi.ClientToken)
	if got.status != http.StatusServiceUnavailable || !strings.Contains(string(got.body), "has not answered yet") {
		t.Errorf("%d %s %v", got.status, got.body, got.err)
	}
}

// TestSilentUpstreamKnownTag: the last known manifest of a tag is used while its registry does not answer.
func TestSilentUpstreamKnownTag(t *testing.T) {
	t.Parallel()
	r := newRig(t, func(c *Config) { c.TagTTL = time.Nanosecond })
	want := r.pushTag("v1", "config").Digest
	repo := Repository{Upstream: "reg.example.com", Name: repoName}
	if _, err := r.mirror.Manifest(t.Context(), repo, "v1"); err != nil {
		t.Fatal(err)
	}
	gate := make(chan struct{})
	t.Cleanup(func() { close(gate) })
	r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Wait: gate} })
	ctx, cancel := context.WithTimeoutCause(t.Context(), 100*time.Millisecond, errSlow)
	defer cancel()
	if got, err := r.mirror.Manifest(ctx, repo, "v1"); got.Digest != want {
		t.Errorf("%v, %v", got.Digest, err)
	}
}

// TestQuestionsAreBounded: requests to upstream continue after a client has hung up, but their number is limited.
func TestQuestionsAreBounded(t *testing.T) {
	r := newRig(t)
	r.pushTag("v1", "config")
	up, err := r.mirror.upstreams.find("reg.example.com")
	if err != nil {
		t.Fatal(err)
	}
	up.quick.asked.Store(maxRequests)
	if got := r.get(manifestPath("v1")); got.status != http.StatusServiceUnavailable || !strings.Contains(string(got.body), "too many questions") {
		t.Errorf("%d %s %v", got.status, got.body, got.err)
	}
	up.quick.asked.Store(0)
	for _, tag := range []string{"missing", "v1"} {
		repo := Repository{Upstream: "reg.example.com", Name: repoName}
		if resp, err := up.quick.request(t.Context(), repo, http.MethodGet, "manifests/"+tag, registry.AcceptManifests()); err == nil {
			resp.Body.Close()
		}
	}
	if n := up.quick.asked.Load(); n != 0 {
		t.Errorf("%d requests count as running after their end", n)
	}
}

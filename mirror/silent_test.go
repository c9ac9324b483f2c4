package mirror

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/mirror/upstreams"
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
	if _, err := r.mirror.Manifest(wait.Context(t), repo, "v1"); err != nil {
		t.Fatal(err)
	}
	gate := make(chan struct{})
	t.Cleanup(func() { close(gate) })
	r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Wait: gate} })
	ctx, cancel := context.WithTimeoutCause(t.Context(), 100*time.Millisecond, upstreams.ErrSlow)
	defer cancel()
	if got, err := r.mirror.Manifest(ctx, repo, "v1"); got.Digest != want {
		t.Errorf("%v, %v", got.Digest, err)
	}
}

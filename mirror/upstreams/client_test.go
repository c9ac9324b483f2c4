package upstreams

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/testkit/proxytest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestQuestionsAreBounded: requests to upstream continue after a client has hung up, but their number is limited.
func TestQuestionsAreBounded(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/missing") {
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer server.Close()
	up, err := newTestSet(t, server.Listener.Addr().String()).Find("reg.example.com")
	if err != nil {
		t.Fatal(err)
	}
	ask := func(tag string) error {
		_, _, err := up.List(wait.Context(t), Repository{Upstream: "reg.example.com", Name: "a/b"}, "manifests/"+tag, "*/*")
		return err
	}
	up.asked.Store(maxRequests)
	if err := ask("v1"); !HasStatus(err, http.StatusTooManyRequests) || !errors.Is(err, errBusy) {
		t.Errorf("one too many: %v", err)
	}
	up.asked.Store(0)
	if missing, found := ask("missing"), ask("v1"); missing == nil || found != nil {
		t.Errorf("a missing tag: %v; another one: %v", missing, found)
	}
	if n := up.asked.Load(); n != 0 {
		t.Errorf("%d requests count as running after their end", n)
	}
}

func TestBuiltInRegistryTakesNoProxy(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	proxytest.Setenv(t, "HTTP_PROXY="+proxytest.Start(t, http.StatusForbidden).Addr)
	for direct, want := range map[bool]int{true: http.StatusNotFound, false: http.StatusForbidden} {
		up, err := newTestSet(t, proxytest.Rename(server.Listener.Addr().String(), "0.0.0.0")).Find("reg.example.com")
		if err != nil {
			t.Fatal(err)
		}
		up.cfg.Direct = direct
		_, _, err = up.List(wait.Context(t), Repository{Upstream: "reg.example.com", Name: "a/b"}, "tags/list", "*/*")
		if !HasStatus(err, want) || strings.Contains(err.Error(), "HTTP_PROXY") == direct {
			t.Errorf("direct is %v: %v", direct, err)
		}
	}
}

func TestLimiter(t *testing.T) {
	for perSecond, burst := range map[int64]int{1: minBurst, 1 << 20: minBurst, 500 << 20: 10 << 20} {
		if l := (Upstream{BytesPerSecond: perSecond}).limiter(); l.Limit() != rate.Limit(perSecond) || l.Burst() != burst {
			t.Errorf("%d: %v with a burst of %d, want %d", perSecond, l.Limit(), l.Burst(), burst)
		}
	}
	if (Upstream{}).limiter() != nil {
		t.Error("a limit without a rate")
	}
}

package pullthrough

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/transfer"
)

func serveManifest(note string) http.HandlerFunc {
	content := []byte(`{"schemaVersion":2,"mediaType":"` + ocispec.MediaTypeImageManifest + `","annotations":{"note":"` + note + `"}}`)
	return func(w http.ResponseWriter, r *http.Request) {
		pullapi.ServeManifest(w, r, pullapi.Manifest{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.FromBytes(content), Content: content})
	}
}

func serveStatus(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
}

// TestStaleTag: containerd gets the mirror's last answer only if the registry has no other one for the node.
func TestStaleTag(t *testing.T) {
	r := peertest.NewRegion(t)
	start := func(h http.HandlerFunc) string {
		server := httptest.NewServer(h)
		t.Cleanup(server.Close)
		return strings.TrimPrefix(server.URL, "http://")
	}
	mirror := start(func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set(pullapi.AccessHeader, pullapi.Public)
		w.Header().Set(pullapi.StaleHeader, "1")
		serveManifest("old")(w, req)
	})
	for name, c := range map[string]struct {
		registry http.HandlerFunc
		isServed bool
	}{
		"down":            {serveStatus(http.StatusServiceUnavailable), true},
		"limits the rate": {serveStatus(http.StatusTooManyRequests), true},
		"out of reach":    {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, true},
		"the same image":  {serveManifest("old"), true},
		"another image":   {serveManifest("new"), false},
		"tag deleted":     {serveStatus(http.StatusNotFound), false},
		"wants a login":   {serveStatus(http.StatusUnauthorized), false},
	} {
		n := newNode(r, func(cfg *Config) {
			cfg.Registries = &transfer.Registries{
				Mirrors: []string{mirror}, Upstreams: map[string]transfer.Upstream{"reg.test": {Host: start(c.registry), PlainHTTP: true}},
			}
		})
		if _, ok, err := n.ClientManifest(wait.Context(t), "reg.test", "app", "v1", ""); ok != c.isServed || err != nil {
			t.Errorf("%s: served: %t, %v", name, ok, err)
		}
	}
}

package registry

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// openInMemory opens a repository that has a single try for each request.
func openInMemory(t *testing.T, cfg Config, handler http.HandlerFunc) (*Repository, *faults.Network) {
	t.Helper()
	network := faults.Serve(t, handler)
	cfg.PlainHTTP, cfg.Dial, cfg.Retry.Tries = true, network.Dial, max(cfg.Retry.Tries, 1)
	cfg.Credential, cfg.Liveness = auth.StaticCredential("", auth.EmptyCredential), new(Liveness)
	repo, err := Open("registry.invalid/m", cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { time.Sleep(pingAfter + pingTimeout) }) // the Liveness ends its watch
	return repo, network
}

func TestSlowConnectionsOfBlobs(t *testing.T) {
	blob, desc := blobOf(3 << 20)
	for name, tc := range map[string]struct {
		cfg                 Config
		fault               faults.Fault
		slow                int64 // how many answers have the fault
		noRanges, redirects bool
		requests            int64
		within              time.Duration
	}{
		"a trickle":                  {fault: faults.Fault{At: 1 << 18, Rate: 1}, slow: 1, requests: 2, within: 11 * time.Second},
		"three trickles":             {fault: faults.Fault{Rate: 1 << 10}, slow: 3, requests: 4, within: 71 * time.Second},
		"after a redirect":           {fault: faults.Fault{Rate: 20 << 10}, slow: 1, redirects: true, requests: 2, within: 11 * time.Second},
		"a mirror":                   {cfg: Config{Namespace: "r"}, fault: faults.Fault{Rate: 1}, slow: 1, requests: 2, within: 11 * time.Second},
		"a slow link":                {fault: faults.Fault{Rate: 20 << 10}, slow: 99, requests: 4, within: 155 * time.Second},
		"a slow link without ranges": {fault: faults.Fault{Rate: 20 << 10}, slow: 99, noRanges: true, requests: 2, within: 165 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var requests, told atomic.Int64
				tc.cfg.Retrying = func(Retrying) { told.Add(1) }
				repo, _ := openInMemory(t, tc.cfg, func(w http.ResponseWriter, r *http.Request) {
					switch {
					case r.URL.Path == "/v2/":
						return
					case tc.redirects && r.URL.Path != "/storage":
						http.Redirect(w, r, "/storage", http.StatusTemporaryRedirect)
						return
					case tc.noRanges:
						r.Header.Del("Range")
					}
					if requests.Add(1) <= tc.slow {
						w = tc.fault.Apply(w, r)
					}
					http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blob))
				})
				began := time.Now()
				body, err := repo.Fetch(t.Context(), desc)
				if err != nil {
					t.Fatal(err)
				}
				defer body.Close()
				got, err := io.ReadAll(body)
				if err != nil || !bytes.Equal(got, blob) || time.Since(began) > tc.within {
					t.Errorf("%d bytes after %v: %v", len(got), time.Since(began), err)
				}
				if requests.Load() != tc.requests || told.Load() != tc.requests-1 {
					t.Errorf("%d requests and %d messages, want %d requests", requests.Load(), told.Load(), tc.requests)
				}
			})
		})
	}
}

func TestSlowConnectionsOfDocuments(t *testing.T) {
	manifest := fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q}%500s`, ocispec.MediaTypeImageManifest, "")
	desc := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.FromBytes(manifest), Size: int64(len(manifest))}
	token := strings.Repeat("t", 500)
	for _, slowPath := range []string{"/token", "/v2/m/manifests/" + desc.Digest.String()} {
		synctest.Test(t, func(t *testing.T) {
			repo, network := openInMemory(t, Config{}, func(w http.ResponseWriter, r *http.Request) {
				answer := manifest
				if r.URL.Path == "/token" {
					answer = fmt.Appendf(nil, `{"token":%q}`, token)
				} else if r.Header.Get("Authorization") != "Bearer "+token {
					w.Header().Set("Www-Authenticate", `Bearer realm="http://registry.invalid/token"`)
					w.WriteHeader(http.StatusUnauthorized)
					return
				}
				w.Header().Set("Content-Type", desc.MediaType)
				if r.URL.Path == slowPath && faults.Connection(r) == 1 {
					w = faults.Fault{Rate: 1}.Apply(w, r)
				}
				w.Write(answer)
			})
			began := time.Now()
			got, err := repo.ReadManifest(t.Context(), desc)
			if err != nil || !bytes.Equal(got, manifest) || time.Since(began) != 10*time.Second || network.Connections() != 2 {
				t.Errorf("%s: %d connections in %v: %v", slowPath, network.Connections(), time.Since(began), err)
			}
		})
	}
}

// A mirror may take minutes until it begins to answer. Once it has begun, the header has to arrive.
func TestHeaderThatTrickles(t *testing.T) {
	blob, desc := blobOf(100)
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		repo, _ := openInMemory(t, Config{Namespace: "r", Retry: Retry{Tries: 2}}, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v2/" || requests.Add(1) > 1 {
				w.Write(blob)
				return
			}
			time.Sleep(2 * time.Minute)
			conn, _, err := http.NewResponseController(w).Hijack()
			for text := "HTTP/1.1 200 OK\r\nServer: "; err == nil; text = "x" {
				_, err = io.WriteString(conn, text)
				time.Sleep(time.Second)
			}
		})
		began := time.Now()
		body, err := repo.Fetch(t.Context(), desc)
		if err != nil || time.Since(began) != 2*time.Minute+30*time.Second {
			t.Fatalf("after %v: %v", time.Since(began), err)
		}
		body.Close()
	})
}

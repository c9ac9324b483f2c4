package registry

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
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
	cfg.PlainHTTP, cfg.Dial, cfg.Retry.Tries = true, network.Dial, 1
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

// tricklingConn writes one byte a second once it is slow.
type tricklingConn struct {
	net.Conn
	slow bool
}

func (c *tricklingConn) Write(p []byte) (n int, err error) {
	for ; c.slow && n < len(p) && err == nil; n++ {
		time.Sleep(time.Second)
		_, err = c.Conn.Write(p[n : n+1])
	}
	if c.slow {
		return n, err
	}
	return c.Conn.Write(p)
}

// A mirror may wait for its upstream for minutes. But once its answer has begun, the header has to arrive.
func TestHeaderOfAMirror(t *testing.T) {
	withCertificate := httptest.NewTLSServer(nil)
	withCertificate.Close()
	for name, tc := range map[string]struct {
		waits    time.Duration
		trickles bool
		want     error
		after    time.Duration
	}{
		"waits":                    {4 * time.Minute, false, nil, 4 * time.Minute},
		"trickles":                 {0, true, errStalled, 36 * time.Second},
		"waits, and then trickles": {time.Minute, true, errStalled, 91 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				var serving sync.WaitGroup
				defer serving.Wait()
				defer far.Close()
				serving.Go(func() {
					raw := &tricklingConn{Conn: far}
					conn := tls.Server(raw, withCertificate.TLS)
					if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
						serving.Go(func() { io.Copy(io.Discard, far) })
						time.Sleep(tc.waits)
						raw.slow = tc.trickles
						fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nServer: %500s\r\n\r\n", "mirror")
					}
				})
				tr := newTransport("mirror.invalid", Config{
					Namespace: "r", Stall: 30 * time.Second, TLS: &tls.Config{InsecureSkipVerify: true},
					Dial: func(context.Context) (net.Conn, error) { return near, nil },
				})
				req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://mirror.invalid/v2/m/blobs/sha256:0", nil)
				began := time.Now()
				if _, err := tr.RoundTrip(req); !errors.Is(err, tc.want) || time.Since(began) != tc.after {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
			})
		})
	}
}

package upload

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const mib = 1 << 20

// bench is distribution v3 with rules in front of it.
type bench struct {
	*Uploader
	t                  *testing.T
	repo               *registry.Repository
	received, requests atomic.Int64 // bytes and number of the requests with a body
	password           atomic.Int64 // the one that the client finds
}

func newBench(t *testing.T, rules ...registrytest.Rule) *bench {
	// If distribution refused a request before its end, the proxy might see a broken connection instead.
	readFirst := func(r *http.Request) registryserver.Fault {
		all := bytes.NewBuffer(make([]byte, 0, r.ContentLength+1024))
		all.ReadFrom(r.Body)
		r.Body = io.NopCloser(all)
		return registryserver.Fault{}
	}
	server, err := registryserver.New(registryserver.Config{Dir: scratch.Dir(t), Faults: readFirst})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { server.Run(t.Context()) })
	t.Cleanup(running.Wait)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: server.Addr().String()})
	proxy.ErrorLog, proxy.Transport = log.New(io.Discard, "", 0), &http.Transport{DisableKeepAlives: true}
	var handler http.Handler = proxy
	for _, rule := range rules {
		handler = rule(handler)
	}
	b := &bench{t: t}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			b.requests.Add(1)
			r = r.Clone(r.Context())
			r.Header.Del("Expect")
			r.Body = io.NopCloser(io.TeeReader(r.Body, b))
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	b.repo, err = registry.Open(front.Listener.Addr().String()+"/m", registry.Config{
		PlainHTTP: true, Retry: registry.Retry{Tries: 5, Base: time.Millisecond, Max: time.Millisecond},
		Credential: func(context.Context, string) (auth.Credential, error) {
			return auth.Credential{Username: "u", Password: fmt.Sprint(b.password.Load())}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.repo.Close)
	b.Uploader = New(b.repo, slog.New(slog.DiscardHandler))
	return b
}

func (b *bench) Write(p []byte) (int, error) {
	b.received.Add(int64(len(p)))
	return len(p), nil
}

// send uploads random bytes whose digest the uploader learns only at their end. The registry compares it.
func (b *bench) send(size int, change ...func(*Blob)) error {
	content := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(size)}).Read(content)
	d := digest.FromBytes(content)
	blob := Bytes(content, d)
	blob.Digest = ""
	for _, c := range change {
		c(&blob)
	}
	if _, err := b.Send(wait.Context(b.t), blob); err != nil {
		return err
	}
	if got, err := b.repo.BlobSize(wait.Context(b.t), d); err != nil || got != int64(size) {
		b.t.Errorf("the registry has %d of %d bytes: %v", got, size, err)
	}
	return nil
}

type spoiler func(next http.Handler, w http.ResponseWriter, r *http.Request)

// onPatch lets spoil handle the PATCH requests with these numbers. The first one has number 1.
func onPatch(spoil spoiler, numbers ...int64) registrytest.Rule {
	return func(next http.Handler) http.Handler {
		var seen atomic.Int64
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPatch && slices.Contains(numbers, seen.Add(1)) {
				spoil(next, w, r)
				return
			}
			next.ServeHTTP(w, r)
		})
	}
}

func answer(status int) spoiler {
	return func(_ http.Handler, w http.ResponseWriter, r *http.Request) {
		registrytest.Refuse(w, r, status, "UNKNOWN", "")
	}
}

// takeSome passes on only the first megabyte.
func takeSome(next http.Handler, w http.ResponseWriter, r *http.Request) {
	all, _ := io.ReadAll(r.Body)
	r.Header.Del("Content-Range")
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(all[:1e6])), 1e6
	next.ServeHTTP(w, r)
}

// cut passes on the first megabyte, and breaks the connection.
func cut(next http.Handler, _ http.ResponseWriter, r *http.Request) {
	r.Body = io.NopCloser(io.LimitReader(r.Body, 1e6))
	takeSome(next, httptest.NewRecorder(), r)
	panic(http.ErrAbortHandler)
}

func loseAnswer(next http.Handler, _ http.ResponseWriter, r *http.Request) {
	next.ServeHTTP(httptest.NewRecorder(), r)
	panic(http.ErrAbortHandler)
}

func refuse(status int, match func(*http.Request) bool) registrytest.Rule {
	return registrytest.RefuseIf(status, "UNKNOWN", "", match)
}

func longerThan(n int64) func(*http.Request) bool {
	return func(r *http.Request) bool { return r.ContentLength > n || r.ContentLength < 0 }
}

func isLater(r *http.Request) bool { return registrytest.Offset(r) > 0 }
func isPatch(r *http.Request) bool { return r.Method == http.MethodPatch }

type rules = []registrytest.Rule

func TestSend(t *testing.T) {
	tier.Slow(t)
	const size = 18 * mib
	minChunk := registrytest.Rewrite(func(_ *http.Request, a *httptest.ResponseRecorder) {
		a.Header().Set("OCI-Chunk-Min-Length", "10000001")
	})
	short := func(r *http.Request) bool {
		return isPatch(r) && r.ContentLength < 10000001 && registrytest.Offset(r)+r.ContentLength < size
	}
	swallow := func(_ http.Handler, w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		w.WriteHeader(http.StatusAccepted)
	}
	for name, c := range map[string]struct {
		rules  rules
		wasted int64 // MiB that are sent in vain
		learns bool  // so that a second blob wastes nothing
	}{
		"distribution":                 {},
		"Artifact Registry":            {rules{registrytest.NoChunks}, 16, true},
		"ghcr.io":                      {rules{registrytest.GHCR}, 8, true},
		"ECR":                          {rules{registrytest.ECR}, 0, false},
		"ECR, throttled":               {rules{registrytest.ECR, onPatch(answer(429), 2)}, 8, false},
		"Quay, a bad gateway":          {rules{registrytest.Quay, onPatch(answer(502), 2)}, 8, false},
		"Quay, a cut":                  {rules{registrytest.Quay, onPatch(cut, 2)}, 8, false},
		"a minimum for chunks":         {rules{minChunk, refuse(416, short)}, 0, false},
		"nginx's default of 1 MiB":     {rules{refuse(413, longerThan(mib))}, 14, true},
		"every request at most 4 MiB":  {rules{refuse(416, longerThan(4*mib))}, 44, true},
		"no PATCH":                     {rules{refuse(405, isPatch)}, 26, true},
		"a second chunk fails":         {rules{refuse(500, isLater)}, 24, false},
		"a second chunk finds nothing": {rules{refuse(404, isLater)}, 32, false},
		"later chunks vanish":          {rules{onPatch(swallow, 2, 3)}, 18, true},
		"an answer is lost":            {rules{onPatch(loseAnswer, 2)}, 0, false},
		"the last answer is lost":      {rules{onPatch(loseAnswer, 3)}, 0, false},
		"a part of a chunk is taken":   {rules{onPatch(takeSome, 2)}, 8, false},
		"more cuts than tries":         {rules{onPatch(cut, 1, 2, 3, 4, 5, 6, 7, 8)}, 0, false},
		"Cloudflare's 522":             {rules{onPatch(answer(522), 2)}, 8, false},
		"a bad gateway, and no status": {rules{onPatch(answer(502), 2), refuse(405, registrytest.IsStatus)}, 16, false},
		"each cut loses the upload":    {rules{onPatch(cut, 1, 2, 3, 4), refuse(404, registrytest.IsStatus)}, 4, false},
		"a cut of the only request":    {rules{registrytest.NoChunks, onPatch(cut, 3)}, 17, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t, c.rules...)
			if err := b.send(size); err != nil {
				t.Fatal(err)
			}
			if got := b.received.Swap(0); got > size+c.wasted*mib {
				t.Errorf("%.1f MiB were sent in vain, want at most %d", float64(got-size)/mib, c.wasted)
			}
			if !c.learns {
				return
			}
			if err := b.send(9*mib + 1); err != nil || b.received.Load() != 9*mib+1 {
				t.Errorf("the second blob took %d bytes: %v", b.received.Load(), err)
			}
		})
	}
}

func TestSizes(t *testing.T) {
	t.Parallel()
	for name, r := range map[string]rules{
		"distribution": nil,
		"1 MiB":        {refuse(413, longerThan(mib))},
		"length first": {refuse(411, longerThan(math.MaxInt64))},
		"a cut":        {onPatch(cut, 1)},
	} {
		for _, unknown := range []bool{false, true} {
			b := newBench(t, r...)
			for _, size := range []int{3 * mib, 0, 1, Block - 1, Block, Block + 1} {
				err := b.send(size, func(blob *Blob) {
					if unknown {
						blob.Size = -1
					}
				})
				if err != nil {
					t.Errorf("%s, %d bytes, size unknown %v: %v", name, size, unknown, err)
				}
			}
		}
	}
}

func TestSendGivesUp(t *testing.T) {
	tooLarge := registrytest.RefuseIf(400, "BLOB_UPLOAD_INVALID", "blob is larger than allowed", isLater)
	for name, c := range map[string]struct {
		rule     registrytest.Rule
		want     string
		requests int64
	}{
		"a limit for layers": {tooLarge, "smaller shards", 2},
		"no right":           {refuse(403, isPatch), "ask for the right", 3},
		"full":               {refuse(507, isPatch), "is full", 1},
		"always lost":        {refuse(404, isPatch), "lost the upload", 5},
		"always failing":     {refuse(500, isPatch), "look at its health", 5},
		"nothing is taken":   {refuse(400, longerThan(0)), "status 400", 7},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t, c.rule)
			if err := b.send(9 * mib); err == nil || !strings.Contains(err.Error(), c.want) || b.requests.Load() != c.requests {
				t.Errorf("after %d requests: %v; want %q after %d", b.requests.Load(), err, c.want, c.requests)
			}
		})
	}
}

// The login expires after every chunk. The scope of the challenge is not the usual one, as in ECR Public.
func TestExpiredLogin(t *testing.T) {
	for _, scheme := range []string{"Basic", "Bearer"} {
		for _, status := range []int{400, 401, 403} {
			t.Run(fmt.Sprint(scheme, status), func(t *testing.T) {
				t.Parallel()
				var b *bench
				var accepted atomic.Int64
				b = newBench(t, func(next http.Handler) http.Handler {
					return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						_, password, _ := r.BasicAuth()
						given := cmp.Or(password, strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
						w.Header().Set("Www-Authenticate", scheme+` realm="http://`+r.Host+`/token",scope="aws"`)
						switch {
						case r.URL.Path == "/token":
							fmt.Fprintf(w, `{"token":%q}`, password)
						case given == "":
							registrytest.Refuse(w, r, 401, "UNAUTHORIZED", "")
						case given != fmt.Sprint(b.password.Load()):
							registrytest.Refuse(w, r, status, "DENIED", "expired")
						default:
							if isPatch(r) || r.Method == http.MethodPut {
								b.password.Add(1)
								accepted.Add(r.ContentLength)
							}
							next.ServeHTTP(w, r)
						}
					})
				})
				if err := b.send(9 * mib); err != nil || accepted.Load() != 9*mib {
					t.Errorf("%d bytes were accepted: %v", accepted.Load(), err)
				}
			})
		}
	}
}

package registry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/inmemory"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"go.uber.org/goleak"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestMain(m *testing.M) {
	// distribution never stops the broadcaster of its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

// newApp returns a registry (distribution v3) that keeps everything in memory.
func newApp(t *testing.T) http.Handler {
	t.Helper()
	config := &configuration.Configuration{
		Version: "0.1",
		Storage: configuration.Storage{
			"inmemory":    {},
			"maintenance": {"uploadpurging": map[any]any{"enabled": false}},
		},
	}
	config.Log.AccessLog.Disabled = true
	config.Log.Level = "error"
	config.HTTP.Secret = "test"
	app := handlers.NewApp(t.Context(), config)
	t.Cleanup(func() {
		if err := app.Shutdown(); err != nil {
			t.Error(err)
		}
	})
	return app
}

// impatient is for a registry that stalls. A busy machine may look like that, too, which costs tries.
func impatient(c *Config) { c.Stall, c.Retry.Tries = 50*time.Millisecond, 1000 }

// serve runs handler as a registry, and opens a repository in it.
func serve(t *testing.T, handler http.Handler, change ...func(*Config)) *Repository {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	cfg := Config{
		PlainHTTP:  true,
		Credential: auth.StaticCredential("", auth.EmptyCredential),
		Retry:      Retry{Tries: 4, Base: time.Millisecond, Max: 5 * time.Millisecond},
		Stall:      wait.Patience,
	}
	for _, c := range change {
		c(&cfg)
	}
	repo, err := Open(strings.TrimPrefix(server.URL, "http://")+"/ns/model", cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(repo.Close)
	return repo
}

func blobOf(n int) ([]byte, ocispec.Descriptor) {
	b := bytes.Repeat([]byte("0123456789abcdef"), n/16+1)[:n]
	return b, ocispec.Descriptor{MediaType: "application/octet-stream", Digest: digest.FromBytes(b), Size: int64(n)}
}

func TestUploadErrors(t *testing.T) {
	repo := serve(t, newApp(t))
	location, err := repo.StartUpload(wait.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := repo.UploadChunk(wait.Context(t), location, 100, []byte("x")); Classify(err) != Rejected {
		t.Errorf("a chunk beyond the end: %v", err)
	}
	location, _, err = repo.UploadStatus(wait.Context(t), location)
	if err != nil {
		t.Fatal(err)
	}
	if err := repo.CommitUpload(wait.Context(t), location, digest.FromString("other"), 5); !errors.Is(err, errdef.ErrNotFound) {
		t.Errorf("a wrong digest: %v", err)
	}
	if err := repo.CancelUpload(wait.Context(t), location); err != nil && !errors.Is(err, errdef.ErrNotFound) {
		t.Errorf("cancel after the registry dropped the upload: %v", err)
	}
	if _, _, err := repo.UploadStatus(wait.Context(t), location); !errors.Is(err, errdef.ErrNotFound) {
		t.Errorf("status of a dropped upload: %v", err)
	}
	if _, err := repo.UploadChunk(wait.Context(t), "http://elsewhere.example/upload", 0, []byte("x")); err == nil || !strings.Contains(err.Error(), "another place") {
		t.Errorf("a location elsewhere: %v", err)
	}
}

// TestUploadOneByte: a registry answers "Range: 0-0" both for an empty upload and for one with a single byte.
func TestUploadOneByte(t *testing.T) {
	blob, desc := blobOf(1)
	repo := serve(t, newApp(t))
	location, err := repo.StartUpload(wait.Context(t))
	if err == nil {
		location, err = repo.UploadChunk(wait.Context(t), location, 0, blob)
	}
	if err == nil {
		err = repo.CommitUpload(wait.Context(t), location, desc.Digest, desc.Size)
	}
	if err != nil {
		t.Fatal(err)
	}
	body, err := repo.OpenRange(wait.Context(t), desc, 0, desc.Size)
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	got, err := io.ReadAll(body)
	if err != nil || !bytes.Equal(got, blob) {
		t.Errorf("the registry has %q, want %q: %v", got, blob, err)
	}
}

// TestOpenRange: the reader gets the right bytes, whatever the connection does, or a clear error.
func TestOpenRange(t *testing.T) {
	blob, desc := blobOf(100_000)
	whole := func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blob))
	}
	for name, tc := range map[string]struct {
		handler func(n int64, w http.ResponseWriter, r *http.Request)
		want    string
	}{
		"ranges": {func(_ int64, w http.ResponseWriter, r *http.Request) { whole(w, r) }, ""},
		"no ranges": {func(_ int64, w http.ResponseWriter, r *http.Request) {
			r.Header.Del("Range")
			whole(w, r)
		}, ""},
		"breaks off": {func(n int64, w http.ResponseWriter, r *http.Request) {
			if n%2 == 1 {
				w = &cutWriter{w, 7000}
			}
			whole(w, r)
		}, ""},
		"no Content-Range": {func(_ int64, w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusPartialContent) }, "asked for bytes from"},
		"stalls": {func(n int64, w http.ResponseWriter, r *http.Request) {
			if n < 3 {
				whole(&stallWriter{w, r.Context()}, r)
				return
			}
			whole(w, r)
		}, ""},
		"another range": {func(_ int64, w http.ResponseWriter, r *http.Request) {
			r.Header.Set("Range", "bytes=0-")
			whole(w, r)
		}, "asked for bytes from"},
		"not there":       {func(_ int64, w http.ResponseWriter, r *http.Request) { http.NotFound(w, r) }, "not found"},
		"breaks for ever": {func(_ int64, _ http.ResponseWriter, _ *http.Request) { panic(http.ErrAbortHandler) }, "no answer"},
	} {
		t.Run(name, func(t *testing.T) {
			var requests atomic.Int64
			handler := func(w http.ResponseWriter, r *http.Request) { tc.handler(requests.Add(1), w, r) }
			repo := serve(t, http.HandlerFunc(handler), func(c *Config) {
				if name == "stalls" {
					impatient(c)
				}
			})
			rc, err := repo.OpenRange(wait.Context(t), desc, 1000, 90_000)
			var got []byte
			if err == nil {
				got, err = io.ReadAll(rc)
				rc.Close()
			}
			if tc.want == "" {
				if err != nil || !bytes.Equal(got, blob[1000:91_000]) {
					t.Errorf("%d bytes, %v", len(got), err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("error %v, want %q", err, tc.want)
			}
		})
	}
	repo := serve(t, http.HandlerFunc(whole))
	if _, err := repo.OpenRange(wait.Context(t), desc, 1, desc.Size); err == nil {
		t.Error("a range past the end was accepted")
	}
	empty, err := repo.OpenRange(wait.Context(t), desc, 5, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer empty.Close()
	if n, err := empty.Read(make([]byte, 1)); n != 0 || err != io.EOF {
		t.Errorf("an empty range: %d, %v", n, err)
	}
}

// cutWriter breaks the connection after some bytes.
type cutWriter struct {
	http.ResponseWriter
	left int
}

func (c *cutWriter) Write(p []byte) (int, error) {
	if len(p) > c.left {
		if _, err := c.ResponseWriter.Write(p[:c.left]); err != nil {
			return 0, err
		}
		panic(http.ErrAbortHandler)
	}
	c.left -= len(p)
	return c.ResponseWriter.Write(p)
}

// stallWriter sends the header and then nothing until the client gives up.
type stallWriter struct {
	http.ResponseWriter
	ctx context.Context
}

func (s *stallWriter) Write([]byte) (int, error) {
	if err := http.NewResponseController(s.ResponseWriter).Flush(); err != nil {
		return 0, err
	}
	<-s.ctx.Done()
	return 0, s.ctx.Err()
}

// TestCredentialsStayHome: another host gets no credentials, neither after a redirect nor for an upload.
func TestCredentialsStayHome(t *testing.T) {
	blob, desc := blobOf(1000)
	var leaked atomic.Int64
	storage := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			leaked.Add(1)
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blob))
	}))
	defer storage.Close()
	asked := make(map[string]bool)
	repo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, ok := r.BasicAuth(); !ok || user != "me" || password != "secret" {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		if r.Method == http.MethodPost {
			w.Header().Set("Location", storage.URL+"/upload")
			w.WriteHeader(http.StatusAccepted)
			return
		}
		http.Redirect(w, r, storage.URL+"/blob", http.StatusTemporaryRedirect)
	}), func(cfg *Config) {
		cfg.Credential = func(_ context.Context, host string) (auth.Credential, error) {
			asked[host] = true
			return auth.Credential{Username: "me", Password: "secret"}, nil
		}
	})
	for _, off := range []int64{0, 10} {
		rc, err := repo.OpenRange(wait.Context(t), desc, off, desc.Size-off)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(rc)
		rc.Close()
		if err != nil || !bytes.Equal(got, blob[off:]) {
			t.Errorf("through the redirect: %d bytes, %v", len(got), err)
		}
	}
	if _, err := repo.StartUpload(wait.Context(t)); err == nil {
		t.Error("an upload to another host was accepted")
	}
	if leaked.Load() > 0 || len(asked) != 1 {
		t.Errorf("another host got credentials: %d requests, asked for %v", leaked.Load(), asked)
	}
}

func TestErrorsSayWhatToDo(t *testing.T) {
	for status, want := range map[int]string{
		http.StatusUnauthorized: "docker login", http.StatusForbidden: "ask for the right", http.StatusNotFound: "not found",
		http.StatusTooManyRequests: "limits the rate", http.StatusBadGateway: "look at its health", http.StatusTeapot: "418",
	} {
		repo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		_, err := repo.Resolve(wait.Context(t), "v1")
		var refused *Error
		if !errors.As(err, &refused) || refused.Status != status || refused.Repository != "ns/model" || !strings.Contains(err.Error(), want) {
			t.Errorf("%d: %v", status, err)
		}
		if errors.Is(err, errdef.ErrNotFound) != (status == http.StatusNotFound) {
			t.Errorf("%d: errdef.ErrNotFound of %v", status, err)
		}
	}
}

func TestRetryPause(t *testing.T) {
	r := Retry{Tries: 5, Base: time.Second, Max: 30 * time.Second}
	now := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // of synctest
	for name, tc := range map[string]struct {
		asked    string
		min, max time.Duration
	}{
		"nothing asked":  {"", time.Second / 2, time.Second},
		"seconds":        {"7", 7 * time.Second, 7 * time.Second},
		"a date":         {now.Add(9 * time.Second).Format(http.TimeFormat), 9 * time.Second, 9 * time.Second},
		"asked too long": {"3600", 30 * time.Second, 30 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			for attempt := range r.Attempts(t.Context()) {
				new(Repository).WillRetry(attempt, withRetryAfter(io.EOF, http.Header{"Retry-After": {tc.asked}}))
				if got := attempt.Pause(); got < tc.min || got > tc.max {
					t.Errorf("%s: %v is not in %v to %v", name, got, tc.min, tc.max)
				}
				break
			}
		})
	}
}

func FuzzParseRange(f *testing.F) {
	for _, s := range []string{"", "0-0", "0-99", "bytes=0-5", "0--1", "0-9223372036854775807"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if n, err := parseRange(s); err == nil && n < 0 {
			t.Errorf("%q is %d bytes", s, n)
		}
	})
}

// TestConnections: repositories with shared Connections use one connection.
func TestConnections(t *testing.T) {
	var opened atomic.Int32
	server := httptest.NewUnstartedServer(newApp(t))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			opened.Add(1)
		}
	}
	server.Start()
	defer server.Close()
	shared := MirrorConnections(server.Listener.Addr().String(), nil)
	defer shared.Close()
	for i := range 3 {
		repo, err := Open(fmt.Sprintf("%s/models/m%d", server.Listener.Addr(), i), Config{PlainHTTP: true, Connections: shared})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := repo.Resolve(wait.Context(t), "v1"); !errors.Is(err, errdef.ErrNotFound) {
			t.Errorf("a tag that is not there: %v", err)
		}
		repo.Close()
	}
	if n := opened.Load(); n != 1 {
		t.Errorf("three repositories opened %d connections", n)
	}
}

// TestReportWrongBytesPauses: if a mirror answers at once that it still checks a blob, there is a pause before the next
// request.
func TestReportWrongBytesPauses(t *testing.T) {
	var asked atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		w.Header().Set(pullapi.WrongBytesHeader, pullapi.Checking)
	}))
	defer server.Close()
	repo, err := Open(server.Listener.Addr().String()+"/m", Config{PlainHTTP: true, Namespace: "docker.io"})
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := repo.ReportWrongBytes(ctx, digest.FromString("")); !errors.Is(err, context.DeadlineExceeded) || asked.Load() != 1 {
		t.Errorf("asked %d times: %v", asked.Load(), err)
	}
}

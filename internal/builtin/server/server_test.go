package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/disk/format"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/testkit/s3store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

// fixture is a registry behind TLS, on a disk of a given capacity. The login "a@v1" may write a/model:v1, and so on.
// The login "a@sha256-HEX.sig" is one of shoal sign.
// "a@read-v1" only reads a/model:v1.
type fixture struct {
	inChunks bool // the test needs large shards

	t        *testing.T
	writes   atomic.Int64 // of the server to its connections
	dir, ca  string
	capacity atomic.Int64
	server   atomic.Pointer[Server]
	addr     string
	// store and bucket are nil for a registry on a volume.
	store  *s3store.Server
	bucket *bucketstore.Config
	// before is called before each request, unless it is nil.
	before atomic.Pointer[func(*http.Request)]
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{t: t, dir: t.TempDir(), ca: filepath.Join(t.TempDir(), "ca")}
	must(t, certs.CreateCA(f.ca))
	f.capacity.Store(1 << 40)
	f.restart()
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if before := f.before.Load(); before != nil {
			(*before)(r)
		}
		f.server.Load().ServeHTTP(w, r)
	}))
	front.Listener = tlsbatch.NewListener(countingListener{front.Listener, &f.writes})
	front.Config.ConnContext = tlsbatch.ConnContext
	front.TLS = f.issue(certs.Identity{Role: certs.Registry}).MixedServer()
	front.StartTLS()
	t.Cleanup(front.Close)
	f.addr = front.Listener.Addr().String()
	return f
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) config() Config {
	return Config{
		Bucket: f.bucket, Dir: f.dir, Room: func() (int64, error) { return f.capacity.Load() - f.stored(), nil },
		Logins: func(_ context.Context, user, password string) (builtin.Grant, error) {
			if password != "right" {
				return builtin.Grant{}, ErrRefused
			}
			namespace, tag, _ := strings.Cut(user, "@")
			if d, ok := sigformat.SubjectOf(tag); ok {
				return builtin.SigningGrant(namespace+"/model", d), nil
			}
			if tag, ok := strings.CutPrefix(tag, "read-"); ok {
				return builtin.Grant{Reads: builtin.Version{Repository: namespace + "/model", Tag: tag}}, nil
			}
			return builtin.Grant{Repository: namespace + "/model", Tag: tag}, nil
		},
	}
}

// restart replaces the server by a new one with the same folder.
func (f *fixture) restart() {
	s, err := New(f.t.Context(), f.config())
	must(f.t, err)
	f.t.Cleanup(func() { must(f.t, s.Close()) })
	f.server.Store(s)
}

// stored returns the size of all blobs and uploads.
func (f *fixture) stored() (size int64) {
	if f.store != nil {
		return f.store.Bytes("/data")
	}
	_ = filepath.WalkDir(f.dir, func(_ string, e fs.DirEntry, err error) error { // files come and go
		if err == nil && e.Name() == "data" {
			if info, err := e.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil
	})
	return size
}

// collect runs a collection, after those requests have ended whose answers have arrived.
func (f *fixture) collect() {
	s := f.server.Load()
	s.links.Lock()
	s.links.Unlock() //nolint:staticcheck // it only waits
	s.collectIfDue(f.t.Context())
}

func (f *fixture) issue(id certs.Identity) *certs.Bundle {
	dir := f.t.TempDir()
	must(f.t, certs.Issue(f.ca, dir, id))
	bundle, err := certs.Load(dir)
	must(f.t, err)
	return bundle
}

// as returns a client: "hub", "mirror", "registry" and "node" have certificates, "" has nothing, and others have a login.
func (f *fixture) as(who string) *builtin.Client {
	c := &builtin.Client{Dial: builtin.DialTo(f.addr)}
	ids := map[string]certs.Identity{
		"hub": {Role: certs.Controller}, "mirror": {Role: certs.Mirror}, "registry": {Role: certs.Registry},
		"node": {Role: certs.Node, Name: "n"},
	}
	if id, ok := ids[who]; ok {
		c.TLS = f.issue(id).Client(certs.Registry)
		return c
	}
	c.TLS = certs.AnonymousClient(f.issue(certs.Identity{Role: certs.Client}).Trusted, certs.Registry)
	if user, password, wrong := strings.Cut(who, ":"); who != "" {
		if !wrong {
			password = "right"
		}
		c.Login = auth.StaticCredential(builtin.Host, auth.Credential{Username: user, Password: password})
	}
	return c
}

func (f *fixture) open(who, repository string) *registry.Repository {
	repo, err := f.as(who).Open(repository, registry.Config{Retry: registry.Retry{Tries: 1}})
	must(f.t, err)
	f.t.Cleanup(repo.Close)
	return repo
}

// shard is the size of a file that is uploaded in chunks.
const shard = 16 << 20

// newModel returns a folder with a shard for each seed.
func newModel(t *testing.T, seeds ...byte) string {
	t.Helper()
	return newModelOf(t, shard, seeds)
}

// newModelOf is newModel for another size. Each shard has its own folder, and so its own layer.
func newModelOf(t *testing.T, size int64, seeds []byte) string {
	t.Helper()
	dir := t.TempDir()
	for _, seed := range seeds {
		content := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{seed}).Read(content) // never fails
		own := filepath.Join(dir, fmt.Sprint(seed))
		must(t, os.Mkdir(own, 0o700))
		must(t, os.WriteFile(filepath.Join(own, "weights.bin"), content, 0o600))
	}
	return dir
}

func pack(ctx context.Context, dir string, to *registry.Repository, tag, state string) (*publish.PackResult, error) {
	source, err := folder.Open(dir, folder.Config{})
	if err != nil {
		return nil, err
	}
	return publish.Pack(ctx, publish.PackConfig{Source: source, Target: to, Tag: tag, StateDir: state, Parallel: 1})
}

// shardSize returns the size of the files that push uploads, and that wantShards counts.
func (f *fixture) shardSize() int64 {
	if f.inChunks {
		return shard
	}
	return 2 << 20
}

func (f *fixture) push(who, tag string, seeds ...byte) *publish.PackResult {
	f.t.Helper()
	result, err := pack(f.t.Context(), newModelOf(f.t, f.shardSize(), seeds), f.open(who+"@"+tag, who+"/model"), tag, "")
	must(f.t, err)
	return result
}

// untag deletes an image as the hub does.
func (f *fixture) untag(repository, tag string) {
	f.t.Helper()
	repo := f.open("hub", repository)
	must(f.t, errors.Join(repo.Untag(f.t.Context(), tag), repo.Untag(f.t.Context(), tag+"-modelpack")))
}

// isComplete copies an image, which reads and verifies all of it.
func (f *fixture) isComplete(repository, tag string) {
	f.t.Helper()
	_, err := publish.Copy(f.t.Context(), publish.CopyConfig{
		From: f.open("mirror", repository), To: newFixture(f.t).open("hub", repository), Tag: tag, Verbatim: true,
	})
	must(f.t, err)
}

// send returns the status of a request.
func (f *fixture) send(who, method, path, form string) int {
	f.t.Helper()
	c := f.as(who)
	req, err := http.NewRequestWithContext(f.t.Context(), method, "https://"+f.addr+path, strings.NewReader(form))
	must(f.t, err)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("Accept", "application/vnd.oci.image.index.v1+json")
	if c.Login != nil {
		login, _ := c.Login(f.t.Context(), builtin.Host)
		req.SetBasicAuth(login.Username, login.Password)
	}
	resp, err := (&http.Transport{TLSClientConfig: c.TLS, DisableKeepAlives: true}).RoundTrip(req)
	must(f.t, err)
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestWhoUsesTheRegistry(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	image := f.push("a", "v1", 1).Image
	layer, index := image.Layers[0].Digest.String(), image.Index.Digest.String()
	mount := "mount=" + layer + "&from=a/model"
	for _, c := range []struct {
		who, method, path, form string
		want                    int
	}{
		{"", "GET", "/v2/", "", 401},
		{"", "GET", "/v2/a/model/manifests/v1", "", 401},
		{"a:wrong", "GET", "/v2/a/model/manifests/v1", "", 401},
		{"node", "GET", "/v2/a/model/blobs/" + layer, "", 401},
		{"a@v1", "GET", "/v2/a/model/manifests/v1", "", 200},
		{"a@v1", "DELETE", "/v2/a/model/manifests/v1", "", 403},
		{"a@v1", "DELETE", "/v2/a/model/blobs/" + layer, "", 403},
		{"a@v1", "GET", "/v2/a/model/more/tags/list", "", 403},
		{"a@v1", "GET", builtin.StatusPath, "", 403},
		{"a@v1", "GET", builtin.ImagesPath, "", 403},
		{"mirror", "GET", builtin.ImagesPath, "", 403},
		{"", "GET", builtin.CheckPath, "", 401},
		{"node", "GET", builtin.CheckPath, "", 401},
		{"a@v1", "GET", builtin.CheckPath, "", 403},
		{"a@v1", "POST", builtin.CheckPath, "", 403},
		{"mirror", "GET", builtin.CheckPath, "", 403},
		{"registry", "GET", builtin.CheckPath, "", 200},
		{"registry", "GET", "/v2/a/model/manifests/v1", "", 403},
		{"a@v1", "POST", "/v2/a/model/blobs/uploads/?" + mount, "", 201},
		{"b@v1", "GET", "/v2/a/model/manifests/v1", "", 403},
		{"b@v1", "GET", "/v2/a/model/tags/list", "", 403},
		{"b@v1", "HEAD", "/v2/a/model/blobs/" + layer, "", 403},
		{"b@v1", "PUT", "/v2/a/model/manifests/v1", "", 403},
		{"b@v1", "PUT", "/v2/a/model/_shoal/reservations/v1?bytes=1", "", 403},
		{"b@v1", "GET", "/v2/b/model/../../a/model/manifests/v1", "", 404},
		{"b@v1", "GET", "/v2/_catalog", "", 404},
		{"b@v1", "POST", "/v2/b/model/blobs/uploads/?" + mount, "", 202},
		{"b@v1", "POST", "/v2/b/model/blobs/uploads/?" + mount + "&from=b/model", "", 202},
		{"b@v1", "POST", "/v2/b/model/blobs/uploads/?from=b/model", mount, 202},
		{"b@v1", "GET", "/v2/b/model/blobs/" + layer, "", 404},
		{"b@v1", "GET", "/v2/b/model/manifests/" + index, "", 404},
		{"b@v1", "PUT", "/v2/b/model/_shoal/reservations/v1?bytes=-1", "", 400},
		{"mirror", "GET", "/v2/a/model/blobs/" + layer, "", 200},
		{"mirror", "POST", "/v2/a/model/blobs/uploads/", "", 403},
		{"mirror", "DELETE", "/v2/a/model/manifests/v1", "", 403},
		{"hub", "GET", builtin.StatusPath, "", 200},
		{"hub", "POST", "/v2/a/copy/blobs/uploads/?" + mount, "", 201},
	} {
		if got := f.send(c.who, c.method, c.path, c.form); got != c.want {
			t.Errorf("%q: %s %s %s: status %d, want %d", c.who, c.method, c.path, c.form, got, c.want)
		}
	}

	raw, err := io.ReadAll(fetch(t, f.open("a@v1", "a/model"), image.Manifest.Digest))
	must(t, err)
	if f.open("b@stolen", "b/model").PushReference(wait.Context(t), image.Manifest, bytes.NewReader(raw), "stolen") == nil {
		t.Error("a manifest may list the layers of another repository")
	}
}

// It is not parallel, because it counts the allocations of the process.
func TestRangesNeedLittleMemory(t *testing.T) {
	f := newFixture(t)
	layer := f.push("a", "v1", 1).Image.Layers[0].Digest
	content, err := os.ReadFile(f.dir + f.server.Load().layout.blob(layer))
	must(t, err)
	const requests, length = 50, 1000
	var before, after runtime.MemStats
	client := &http.Transport{TLSClientConfig: f.as("mirror").TLS}
	defer client.CloseIdleConnections()
	runtime.ReadMemStats(&before)
	for i := range requests {
		req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, "https://"+f.addr+"/v2/a/model/blobs/"+layer.String(), http.NoBody)
		must(t, err)
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", i*length, (i+1)*length-1))
		resp, err := client.RoundTrip(req)
		must(t, err)
		got, err := io.ReadAll(resp.Body)
		must(t, errors.Join(err, resp.Body.Close()))
		if !bytes.Equal(got, content[i*length:][:length]) || resp.Header.Get("Docker-Content-Digest") != layer.String() {
			t.Fatalf("range %d: %s with %d bytes, %v", i, resp.Status, len(got), resp.Header)
		}
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / requests; each > 1<<20 {
		t.Errorf("a request allocates %d bytes", each)
	}
}

func fetch(t *testing.T, repo *registry.Repository, d digest.Digest) io.Reader {
	t.Helper()
	_, body, err := repo.FetchReference(t.Context(), d.String())
	must(t, err)
	t.Cleanup(func() { body.Close() })
	return body
}

func TestAskHub(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		switch r.URL.Path + " " + r.Header.Get("Authorization") {
		case "/v1/uploads/a/m Bearer right":
			fmt.Fprint(w, `{"repository":"a/m"}`)
		case "/v1/uploads/a/m Bearer early":
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer hub.Close()
	logins := newLoginCache(AskHub(hub.URL, nil))
	for range 2 {
		if grant, err := logins.check(wait.Context(t), "upload/a/m", "right"); err != nil || grant.Repository != "a/m" || asked.Load() != 1 {
			t.Errorf("%v, %v after %d questions", grant, err, asked.Load())
		}
	}
	for password, refused := range map[string]bool{"wrong": true, "right\nX: y": true, "early": false} {
		if _, err := logins.check(wait.Context(t), "upload/a/m", password); err == nil || errors.Is(err, ErrRefused) != refused {
			t.Errorf("%q: %v", password, err)
		}
	}
}

func TestLoginEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var answer error
		logins := newLoginCache(func(context.Context, string, string) (builtin.Grant, error) { return builtin.Grant{}, answer })
		for _, want := range []error{nil, nil, ErrRefused} {
			if _, err := logins.check(t.Context(), "user", "password"); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			answer = ErrRefused
			time.Sleep(loginTime * 3 / 4)
		}
	})
}

func TestNewerFolder(t *testing.T) {
	t.Parallel()
	f := &fixture{dir: t.TempDir()}
	must(t, os.WriteFile(filepath.Join(f.dir, format.File), []byte(`{"version":2}`), 0o600))
	_, err := New(t.Context(), f.config())
	if entries, _ := os.ReadDir(f.dir); !errors.Is(err, format.ErrNewer) || len(entries) != 1 {
		t.Errorf("%v; the folder has %v", err, entries)
	}
}

// checkTarget: a repository never leads out of its folder.
func checkTarget(t *testing.T, path string) {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", http.NoBody)
	r.URL.Path = path
	to := parseTarget(r)
	if name := to.repository; name != "" && (!filepath.IsLocal(name) || filepath.ToSlash(filepath.Clean(name)) != name ||
		strings.Contains("/"+name, "/_") || !strings.HasPrefix(path, "/v2/"+name+"/")) {
		t.Errorf("%q is about the repository %q", path, name)
	}
}

func FuzzParseTarget(f *testing.F) {
	f.Add("/v2/a/b/_shoal/reservations/v1")
	f.Add("/v2/a/b/blobs/uploads/")
	f.Fuzz(checkTarget)
}

func TestRandomPaths(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	parts := []string{"a", "b", "..", ".", "", "_layers", "_shoal/reservations", "manifests", "blobs/uploads", "tags/list"}
	for range 5000 {
		path := "/v2"
		for range 1 + random.IntN(5) {
			path += "/" + parts[random.IntN(len(parts))]
		}
		checkTarget(t, path)
	}
}

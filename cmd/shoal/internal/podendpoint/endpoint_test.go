package podendpoint

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/testkit/proxytest"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
)

const commit, token = "0123456789abcdef0123456789abcdef01234567", "hf_SECRET"

var files = map[string]string{
	"README.md":   "---\r\npipeline_tag: fill-mask\r\n---\r\nlibrary_name: text",
	"config.json": "{}", "a b/词#.txt": "words", "a b/c/d": "deep",
}

// checksums are those that the node knows.
var checksums = map[string]clientcache.Checksum{
	"config.json": {SHA256: "5ha-of-config", GitBlob: "b10b"}, "a b/c/d": {SHA256: "5ha-of-d"},
}

// mount returns a cache as a node builds it.
func mount(t testing.TB) string {
	var listed []clientcache.File
	for name := range files {
		listed = append(listed, clientcache.File{Path: name, Size: int64(len(files[name]))})
	}
	dir, c := t.TempDir(), clientcache.Cache{
		HuggingFaceName: "Acme/Tiny", ModelScopeName: "Acme/Tiny", Commit: commit, Revision: "refs/pr/1",
		Hints: true, Blobs: true, Notes: true, Checksums: checksums,
	}
	layout := c.Layout(strings.Repeat("f", 64), listed)
	for _, name := range slices.Sorted(maps.Keys(layout)) {
		var err error
		switch at, e := filepath.Join(dir, name), layout[name]; e.Kind {
		case clientcache.Folder:
			err = os.MkdirAll(at, 0o755)
		case clientcache.ModelFile:
			err = os.WriteFile(at, []byte(files[e.Value]), 0o644)
		case clientcache.Text:
			err = os.WriteFile(at, []byte(e.Value), 0o644)
		case clientcache.Symlink:
			err = os.Symlink(e.Value, at)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// start returns an endpoint whose upstream has the path /hub, and its log.
func start(t testing.TB, handler http.HandlerFunc) (*Endpoint, *httptest.Server, *bytes.Buffer) {
	return startFor(t, clientcache.HuggingFace, handler)
}

func startFor(t testing.TB, hub clientcache.Hub, handler http.HandlerFunc) (*Endpoint, *httptest.Server, *bytes.Buffer) {
	upstream, log := httptest.NewServer(handler), new(bytes.Buffer)
	t.Cleanup(upstream.Close)
	e, err := New(Config{
		Hub: hub, Cache: mount(t), Models: []string{"Acme/Tiny"}, Upstream: upstream.URL + "/hub/",
		Log: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.forward.Close)
	return e, upstream, log
}

// ask takes "METHOD TARGET [BODY]", and returns the status, the headers and the body.
func ask(e *Endpoint, line string) string {
	words := append(strings.SplitN(line, " ", 3), "")
	r := httptest.NewRequest(words[0], words[1], strings.NewReader(words[2]))
	r.Host = "127.0.0.1:7090"
	r.Header.Set("Authorization", "Bearer "+token)
	if strings.HasPrefix(words[2], "{") {
		r.Header.Set("Content-Type", "application/json")
	}
	w := httptest.NewRecorder()
	e.ServeHTTP(w, r)
	return fmt.Sprintln(w.Code, w.Header(), w.Body)
}

// check looks for words in each answer. One that begins with "!" must not be there.
func check(t *testing.T, e *Endpoint, cases map[string][]string) {
	t.Helper()
	for line, all := range cases {
		got := ask(e, line)
		for _, words := range all {
			if words, not := strings.CutPrefix(words, "!"); strings.Contains(got, words) == not {
				t.Errorf("%s: %q should be there: %t, in %s", line, words, !not, got)
			}
		}
	}
}

func TestListedModel(t *testing.T) {
	e, _, _ := start(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the upstream got %s", r.URL) })
	const api, file, hasCommit = "GET /api/models/Acme/Tiny", "GET /Acme/Tiny/resolve/", "X-Repo-Commit:[" + commit
	check(t, e, map[string][]string{
		api:                               {`"sha":"` + commit, `"rfilename":"a b/c/d","size":4`, `"pipeline_tag":"fill-mask"`, "!library_name", `!"a b"`},
		api + "/revision/refs%2Fpr%2F1":   {"200 ", commit},
		api + "/revision/" + commit[:10]:  {"200 ", commit},
		api + "/revision/" + commit[:6]:   {"RevisionNotFound"},
		api + "/revision/v2":              {"404 ", "RevisionNotFound", "has only the commit " + commit},
		api + "/revision/refs":            {"RevisionNotFound"},
		api + "/tree/main":                {`"type":"directory"`, `"path":"a b"`, "config.json", "!a b/c"},
		api + "/tree/main?recursive=True": {`"path":"a b/c/d"`, "config.json"},
		api + "/tree/main/a%20b%2Fc":      {`"path":"a b/c/d"`, "!词", "!config.json"},
		api + "/tree/main/config.json":    {"EntryNotFound"},
		api + "/refs":                     {`"branches":[{"name":"main","ref":"refs/heads/main","targetCommit":"` + commit + `"}]`},
		api + "/auth-check":               {"200 "},

		"POST /api/models/Acme/Tiny/paths-info/main paths=config.json&paths=gone": {`"path":"config.json"`, "!gone"},
		`POST /api/models/Acme/Tiny/paths-info/main {"paths":["a b/"]}`:           {`"type":"directory"`},
		`POST /api/models/Acme/Tiny/paths-info/main {"paths":5}`:                  {"400 "},
		"HEAD /acme/tiny/resolve/main/config.json":                                {"200 ", hasCommit, "Content-Length:[2]", "Etag:"},

		file + commit + "/a%20b/%E8%AF%8D%23.txt": {hasCommit, "words"},
		file + "main/pytorch_model.bin":           {"EntryNotFound", "has left it out", "!X-Repo-Commit"},
		file + "main/a%20b":                       {"EntryNotFound"},
		file + "main/..%2F..%2Frefs%2Fmain":       {"EntryNotFound"},
		file + "v2/config.json":                   {"RevisionNotFound"},
	})
}

func TestChecksumsAreTrue(t *testing.T) {
	e, _, log := start(t, func(http.ResponseWriter, *http.Request) {})
	const large = `"lfs":{"oid":"5ha-of-d","sha256":"5ha-of-d","size":4,"pointerSize":70}`
	check(t, e, map[string][]string{
		"GET /api/models/Acme/Tiny/tree/main?recursive=1": {`"oid":"b10b","size":2,"path":"config.json"}`, `"path":"a b/c/d",` + large},
		"GET /api/models/Acme/Tiny":                       {`"blobId":"b10b"}`, large},
		"HEAD /Acme/Tiny/resolve/main/config.json":        {`Etag:["b10b"]`},
		"HEAD /Acme/Tiny/resolve/main/a%20b/c/d":          {`Etag:["5ha-of-d"]`},
	})
	if !strings.Contains(log.String(), "has not told the checksums") { // of the other two files
		t.Errorf("the log is:\n%s", log)
	}
}

func TestOtherRequestsAreForwarded(t *testing.T) {
	e, _, _ := start(t, func(w http.ResponseWriter, r *http.Request) {
		if to := r.URL.Query().Get("to"); to != "" {
			w.Header().Set("Location", strings.Replace(to, "HOST", r.Host, 1))
			w.Header().Set("X-Xet-Hash", "abc")
			w.WriteHeader(http.StatusFound)
			return
		}
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, `got %s %s %s %s {"url":"http://%s/hub/o/m"}`, r.Method, r.RequestURI, r.Header.Get("Authorization"), body, r.Host)
	})
	const own = `"http://127.0.0.1:7090/o/m"`
	check(t, e, map[string][]string{
		"GET /api/whoami-v2":                         {"got GET /hub/api/whoami-v2 Bearer " + token, "!" + own},
		"GET /Acme/Tiny2/resolve/a%2Fb/c?x=1":        {"got GET /hub/Acme/Tiny2/resolve/a%2Fb/c?x=1"},
		"GET /datasets/Acme/Tiny/resolve/main/a":     {"got GET"},
		"GET /api/models/Acme/Tiny/auth-check/write": {"got GET"},
		"POST /api/models/Acme/Tiny/commit/main new": {"got POST", " new ", own},
		"POST /api/repos/create":                     {own},
		"GET /f?to=/hub/g":                           {"302 ", "Location:[/g]"},
		"GET /f?to=http://HOST/hub/g":                {"Location:[http://127.0.0.1:7090/g]"},
		"GET /f?to=http://storage.invalid/g":         {"Location:[http://storage.invalid/g]", "X-Xet-Hash:[abc]"},
		// No request chooses the host.
		"GET http://other.invalid/a": {"got GET /hub/a "},
		"GET //other.invalid/a":      {"got GET /hub/"},
		"CONNECT other.invalid:443":  {"405 "},
	})
}

func TestUpstreamIsDown(t *testing.T) {
	e, upstream, log := start(t, func(http.ResponseWriter, *http.Request) {})
	upstream.Close()
	check(t, e, map[string][]string{
		"GET /api/whoami-v2?token=" + token:       {"502 ", "X-Error-Message:[Shoal: ", "NetworkPolicies", "!" + token},
		"GET /Acme/Tiny/resolve/main/config.json": {"200 "},
	})
	if text := log.String(); strings.Contains(text, token) || !strings.Contains(text, "does not answer") {
		t.Errorf("the log is:\n%s", text)
	}
}

func TestUpstreamIsVerified(t *testing.T) {
	upstream := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		fmt.Fprint(w, "login ", user, " ", password)
	}))
	upstream.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
	upstream.StartTLS()
	defer upstream.Close()
	cfg := Config{Upstream: strings.Replace(upstream.URL, "//", "//u:p@", 1), Log: slog.New(slog.DiscardHandler)}
	for _, want := range []string{"SSL_CERT_FILE", "login u p"} {
		e, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		check(t, e, map[string][]string{"GET /a": {want, "!u:p"}})
		cfg.Authorities = upstream.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	}
}

func TestProxyAndClockAreNamed(t *testing.T) {
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "reached") }))
	defer hub.Close()
	open, refusing := proxytest.Start(t, 0), proxytest.Start(t, http.StatusProxyAuthRequired)
	early := tlstest.New(t, 6*time.Hour)
	for name, tc := range map[string]struct{ proxy, upstream, want string }{
		"through the proxy": {open.Addr, hub.URL, "reached"},
		"a refusal":         {refusing.Addr, hub.URL, refusing.Addr + " in ALL_PROXY does not connect"},
		"a wrong clock":     {open.Addr, "https://" + tlstest.Serve(t, early.Server(), nil), "not valid yet, but only from"},
	} {
		t.Run(name, func(t *testing.T) {
			proxytest.Setenv(t, "ALL_PROXY=http://me:hunter2@"+tc.proxy)
			e, err := New(Config{Upstream: proxytest.Rename(tc.upstream, "registry.test"), Log: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			defer e.forward.Close()
			check(t, e, map[string][]string{"GET /a": {tc.want, "!hunter2", "!expired"}})
		})
	}
}

func TestWrongConfig(t *testing.T) {
	for want, cfg := range map[string]Config{
		"no web address":         {Upstream: "user:" + token + "@hub"},
		"no name of a model":     {Upstream: "https://hub.invalid", Models: []string{"../a"}},
		"the mounted model a/b:": {Upstream: "https://hub.invalid", Models: []string{"a/b"}, Cache: t.TempDir()},
	} {
		if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), token) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

// FuzzRequest: whatever the path is, only the model's own files are sent.
func FuzzRequest(f *testing.F) {
	for _, rest := range []string{"/resolve/main/config.json", "/resolve/main/../../refs/main", "/tree/main/a%20b", "", "%2Fresolve"} {
		f.Add("/Acme/Tiny" + rest)
		f.Add("/api/models/Acme/Tiny" + rest)
	}
	e, _, _ := start(f, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	f.Fuzz(func(t *testing.T, target string) {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1/"+strings.TrimPrefix(target, "/"), nil)
		if err != nil {
			return
		}
		w := httptest.NewRecorder()
		e.ServeHTTP(w, r)
		isFile := w.Header().Get("X-Repo-Commit") != ""
		if isFile && !slices.Contains(slices.Collect(maps.Values(files)), w.Body.String()) {
			t.Errorf("%s gives %q", target, w.Body)
		}
	})
}

package mirror

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	mathrand "math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const (
	hubModel    = "acme/tiny"
	weightsName = "model.safetensors"
	weightsPath = "/" + hubModel + "/resolve/main/" + weightsName
	configPath  = "/" + hubModel + "/resolve/main/config.json"
	modelAPI    = "/api/models/" + hubModel
	bearer      = "Bearer " + modelhubtest.Token
)

// sharedRig is a model hub with one model, and a mirror whose shared endpoint reads it. Its rig asks that endpoint.
type sharedRig struct {
	*rig
	hub    *modelhubtest.Server
	cfg    Config
	files  map[string][]byte
	commit string
	stop   func()

	passed   atomic.Int64 // the time of the mirror's clock
	hubFault atomic.Pointer[func(*http.Request) faults.Fault]
	log      lockedBuffer
}

type lockedBuffer struct {
	mu   sync.Mutex
	text []byte
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.text = append(b.text, p...)
	return len(p), nil
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.text)
}

func seeded(seed byte, size int) []byte {
	content := make([]byte, size)
	mathrand.NewChaCha8([32]byte{seed}).Read(content)
	return content
}

func newSharedRig(t testing.TB, habits modelhubtest.Habits, change ...func(*Config)) *sharedRig {
	t.Helper()
	r := &sharedRig{rig: &rig{t: t}, files: map[string][]byte{
		weightsName: seeded(1, 3*mib+5), "config.json": []byte(`{"a":1}`), "a b/词#.txt": []byte("words"), "empty": {},
	}}
	r.failHub(func(*http.Request) faults.Fault { return faults.Fault{} })
	r.hub = modelhubtest.Start(modelhubtest.Config{Page: 2, Habits: habits, Faults: func(req *http.Request) faults.Fault {
		return (*r.hubFault.Load())(req)
	}})
	t.Cleanup(r.hub.Close)
	r.commit = r.hub.Commit(hubModel, r.files)
	r.cfg = Config{
		Dir: t.TempDir(), RangeSize: mib, Logger: slog.New(slog.NewTextHandler(&r.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
		SharedEndpoint: &SharedEndpoint{
			HuggingFace: r.hub.HuggingFace, ModelScope: r.hub.ModelScope, PlainTokens: true, Patience: time.Hour,
			Allows: func(clientcache.Hub, string, string) bool { return true },
			Retry:  retry.Policy{Tries: 2, Base: time.Millisecond, Max: time.Millisecond},
			Now:    func() time.Time { return time.Unix(1e9, r.passed.Load()) },
		},
	}
	for _, c := range change {
		c(&r.cfg)
	}
	r.restart()
	t.Cleanup(func() { r.stop() })
	return r
}

// restart starts a new mirror in the same folder.
func (r *sharedRig) restart() {
	r.t.Helper()
	if r.stop != nil {
		r.stop()
	}
	m, err := New(r.cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	server := httptest.NewServer(m.SharedHandler())
	r.mirror, r.url, r.client = m, server.URL, &http.Client{Transport: new(http.Transport)}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	r.stop = sync.OnceFunc(func() {
		r.client.CloseIdleConnections()
		server.CloseClientConnections()
		server.Close()
		cancel()
		if err := wait.Receive(r.t, "the mirror stops", done); err != nil || m.Close() != nil {
			r.t.Error("the mirror has not stopped well: ", err)
		}
	})
}

func (r *sharedRig) failHub(fault func(*http.Request) faults.Fault) { r.hubFault.Store(&fault) }

// failWeights gives the ranges of the weights a fault.
func (r *sharedRig) failWeights(fault faults.Fault) {
	r.failHub(func(req *http.Request) faults.Fault {
		if req.URL.Query().Get("filename") != weightsName || req.Header.Get("Range") == "bytes=0-0" {
			return faults.Fault{}
		}
		return fault.InFile(req)
	})
}

func (r *sharedRig) passMinute() { r.passed.Add(int64(time.Minute)) }

// expect looks for words in the status, the header and the body. One that begins with "!" must not be there.
func (r *sharedRig) expect(got answer, all ...string) {
	r.t.Helper()
	text := fmt.Sprintf("status %d %v %.2000s %v", got.status, got.header, got.body, got.err)
	for _, words := range all {
		if words, not := strings.CutPrefix(words, "!"); strings.Contains(text, words) == not {
			r.t.Errorf("%q should be there: %t, in %.900q", words, !not, text)
		}
	}
}

func (r *sharedRig) expectFile(path, name string, header ...string) {
	r.t.Helper()
	if got := r.get(path, header...); got.status != http.StatusOK || !bytes.Equal(got.body, r.files[name]) {
		r.t.Errorf("%s: status %d, %d bytes, %v, %s", path, got.status, len(got.body), got.err, got.header.Get("X-Error-Message"))
	}
}

// expectModel sends the requests of huggingface_hub's snapshot_download, and the same to ModelScope.
func (r *sharedRig) expectModel(header ...string) {
	r.t.Helper()
	r.expect(r.get(modelAPI+"/revision/main", header...), `"sha":"`+r.commit)
	tree := r.get(modelAPI+"/tree/"+r.commit+"?recursive=true&expand=false", header...)
	list := r.get("/api/v1/models/"+hubModel+"/repo/files?Revision=master&Recursive=True", header...)
	r.expect(tree, "!Link:", "!xetHash")
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		r.expect(tree, `"path":"`+name+`"`)
		r.expect(list, `"Path":"`+name+`"`)
		path := (&url.URL{Path: "/" + hubModel + "/resolve/" + r.commit + "/" + name}).EscapedPath()
		r.expect(r.do(wait.Context(r.t), http.MethodHead, path, header...), "X-Repo-Commit:["+r.commit, fmt.Sprintf("Content-Length:[%d]", len(r.files[name])), "Etag:")
		r.expectFile(path, name, header...)
		r.expectFile("/api/v1/models/"+hubModel+"/repo?Revision=master&FilePath="+url.QueryEscape(name), name, header...)
	}
}

// copiesOfWeights leaves out the single bytes that show who may read them.
func (r *sharedRig) copiesOfWeights() float64 {
	return float64(r.hub.Sent(weightsName)/100*100) / float64(len(r.files[weightsName])/100*100)
}

func TestSharedAsksSourceOnce(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	r.files["other.bin"] = seeded(2, mib)
	r.commit = r.hub.Commit(hubModel, r.files)
	delete(r.files, "other.bin")
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() { r.expectModel() })
	}
	clients.Wait()
	if copies, unasked := r.copiesOfWeights(), r.hub.Sent("other.bin"); copies != 2 || unasked != 0 {
		t.Errorf("the two hubs have sent %v copies, and %d bytes of a file that nobody wants", copies, unasked)
	}
	before := r.hub.Requests()
	r.expectModel()
	r.expectModel("Authorization", bearer)
	if after := r.hub.Requests(); !maps.Equal(before, after) {
		t.Errorf("within a minute, the requests have grown from %v to %v", before, after)
	}
	r.restart()
	r.expectModel()
	if copies := r.copiesOfWeights(); copies != 2 {
		t.Errorf("%v copies after a restart", copies)
	}
}

func TestSharedAnswersAsSource(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	const scope = "/api/v1/models/" + hubModel
	for path, want := range map[string][]string{
		modelAPI:                             {`"_id":"621ffdc`},
		modelAPI + "/refs":                   {`"targetCommit":"` + r.commit},
		modelAPI + "/revision/v9":            {"status 404", "RevisionNotFound", "Invalid rev id"},
		modelAPI + "/tree/main":              {`"type":"directory"`, "!词"},
		modelAPI + "/tree/main/gone":         {"status 404", "EntryNotFound"},
		modelAPI + "/tree/main?expand=true":  {"Link:[<" + r.url + modelAPI, "cursor=2"},
		modelAPI + "/tree/main?cursor=4":     {weightsName, "!config.json"},
		"/api/models/acme/gone":              {"status 401", "RepoNotFound"},
		"/api/whoami-v2":                     {"status 401"},
		"/acme/tiny/resolve/main/gone":       {"status 404", "EntryNotFound", "X-Repo-Commit:[" + r.commit},
		"/acme/tiny/resolve/main/a%20b":      {"EntryNotFound"},
		scope + "/revisions":                 {`"RevisionMap"`},
		scope + "/repo?FilePath=config.json": {`{"a":1}`},
		scope + "/repo/files?Revision=v9":    {`"Files":null`},
	} {
		r.expect(r.get(path), want...)
	}
	r.expect(r.get(configPath, "Range", "bytes=0-0"), "status 206", "Content-Range:[bytes 0-0/7]", "Etag:", "X-Repo-Commit:")
	r.expect(r.get(configPath, "Range", "bytes=4-"), "status 206", "] :1} ")
	r.expect(r.get(configPath, "Range", "bytes=4-", "If-Range", `"other"`), "status 200")
	r.expect(r.get(configPath, "Range", "bytes=7-"), "status 416", "bytes */7")
}

func TestSharedBranchIsAMinuteOld(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	r.expectModel()
	old := r.commit
	r.files["config.json"] = []byte(`{"a":2}`)
	r.commit = r.hub.Commit(hubModel, r.files)
	r.passMinute()
	r.expectModel()
	r.expect(r.get("/acme/tiny/resolve/"+old+"/config.json"), `{"a":1}`)
	if copies := r.copiesOfWeights(); copies != 2 {
		t.Errorf("the two hubs have sent %v copies of weights that have not changed", copies)
	}
}

func TestSharedOtherServers(t *testing.T) {
	for name, habits := range map[string]modelhubtest.Habits{
		"no sha256":           {XetV2: true},
		"no redirect":         {ETag: modelhubtest.HubID},
		"no ranges":           {ETag: modelhubtest.HubID, NoRanges: true},
		"IDs that are opaque": {NoLFS: true, OID: modelhubtest.OpaqueID(40), ETag: modelhubtest.OpaqueID(40)},
		"no tree":             {LacksRoute: "tree"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSharedRig(t, habits)
			r.expectModel()
			before := r.hub.Sent(weightsName)
			if r.expectModel(); r.hub.Sent(weightsName) != before {
				t.Error("the weights are not cached")
			}
		})
	}
}

func TestSharedOutage(t *testing.T) {
	for name, fault := range map[string]faults.Fault{
		"fails": {Status: http.StatusServiceUnavailable}, "limits the rate": {Status: http.StatusTooManyRequests}, "hangs up": {Cut: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSharedRig(t, modelhubtest.Habits{})
			r.expectModel("Authorization", bearer)
			r.failHub(func(*http.Request) faults.Fault { return fault })
			r.passMinute()
			r.expectModel()
			r.restart()
			r.expectModel()
			r.expectModel("Authorization", bearer)
			r.expectFile(weightsPath, weightsName)
			r.expect(r.get(modelAPI+"/refs"), `"name":"main"`, r.commit)
			r.expect(r.get("/acme/tiny/resolve/main/gone"), "EntryNotFound")
			r.expect(r.get("/api/models/acme/other"), "!status 200", "!status 404")
		})
	}
}

func TestSharedSourceHangs(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	r.expectModel()
	r.failHub(func(*http.Request) faults.Fault { return faults.Fault{Wait: t.Context().Done()} })
	r.cfg.SharedEndpoint.Patience = time.Nanosecond
	r.restart()
	r.expectModel()
}

// A runner's own token has a higher limit than the address that all runners share.
func TestSharedUsesTokenBeyondRateLimit(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	r.failHub(func(req *http.Request) faults.Fault {
		if isStorage := req.URL.Path == "/lfs" || strings.Contains(req.URL.Path, "resolve-cache"); isStorage || req.Header.Get("Authorization") != "" {
			return faults.Fault{}
		}
		return faults.Fault{Status: http.StatusTooManyRequests}
	})
	r.expectModel("Authorization", bearer)
	r.expect(r.get(weightsPath), "status 429")
}

package podendpoint

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"testing/fstest"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// folderWith returns a folder whose files all have one content.
func folderWith(t *testing.T, content string, names ...string) string {
	t.Helper()
	dir, files := t.TempDir(), fstest.MapFS{}
	for _, name := range names {
		files[name] = &fstest.MapFile{Data: []byte(content)}
	}
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	return dir
}

func variables(query string) func(string) string {
	values, _ := url.ParseQuery(query)
	return values.Get
}

func TestModelsOfImageAreShown(t *testing.T) {
	for how, add := range map[string]func(from, to string) error{"linked": os.Symlink, "copied": copyEntry} {
		t.Run(how, func(t *testing.T) {
			image := folderWith(t, "image", "models/a/b/old", "models/a/c/x", "models/d--e/x", "token", ".locks/x")
			cache := folderWith(t, "listed", "models/a/b/new")
			shown := builtIn{clientcache.ModelScope, []string{"a/b"}, slog.New(slog.DiscardHandler)}
			for range 2 { // as after a restart
				shown.merge(image, cache, add)
			}
			for name, want := range map[string]string{
				"models/a/b/new": "listed", "models/a/b/old": "", "models/a/c/x": "image", "models/d--e/x": "image", "token": "image", ".locks/x": "",
			} {
				if got, _ := os.ReadFile(filepath.Join(cache, name)); string(got) != want {
					t.Errorf("%s has %q, want %q", name, got, want)
				}
			}
		})
	}
}

func TestCachesOfImage(t *testing.T) {
	for query, want := range map[string]string{
		"HOME=/u":                        "/u/.cache/huggingface/hub",
		"HOME=/u&XDG_CACHE_HOME=/x":      "/x/huggingface/hub",
		"HOME=/u&HF_HOME=~/h":            "/u/h/hub",
		"HF_HOME=/h&HF_HUB_CACHE=/cache": "/cache",
	} {
		if got := cachesOfImage(clientcache.HuggingFace, variables(query))[0]; got != want {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}

func TestModelOfOtherHubIsRefused(t *testing.T) {
	e, _, _ := start(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	e.models[0].otherHub = "https://public"
	check(t, e, map[string][]string{
		"GET /Acme/Tiny/resolve/main/config.json": {"404 ", "RevisionNotFound", "from https://public", "add endpoint=http://127.0.0.1"},
		"GET /api/models/Acme/Other":              {"418 "},
	})
}

// heapWatcher discards an answer, and notes the live heap at its first bytes.
type heapWatcher struct {
	live, bytes int64
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func (*heapWatcher) Header() http.Header { return http.Header{} }
func (*heapWatcher) WriteHeader(int)     {}
func (w *heapWatcher) Write(p []byte) (int, error) {
	if w.bytes == 0 {
		w.live = liveHeap()
	}
	w.bytes += int64(len(p))
	return len(p), nil
}

// TestListsAreStreamed: the sidecar's memory does not grow with files times clients.
func TestListsAreStreamed(t *testing.T) {
	for hub, targets := range map[clientcache.Hub][]string{
		clientcache.HuggingFace: {"/api/models/Acme/Tiny", "/api/models/Acme/Tiny/tree/main?recursive=true"},
		clientcache.ModelScope:  {"/api/v1/models/Acme/Tiny/repo/files?Recursive=true"},
	} {
		e, _, _ := startFor(t, hub, http.NotFound)
		for i := range 20_000 {
			e.models[0].Entries = append(e.models[0].Entries, clientcache.File{Path: fmt.Sprintf("z/%05d", i)})
		}
		for _, target := range targets {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, target, nil)
			before, w := liveHeap(), &heapWatcher{}
			if e.ServeHTTP(w, r); w.bytes < 1<<20 || w.live-before > w.bytes/4 {
				t.Errorf("%s: an answer of %d bytes holds %d bytes", target, w.bytes, w.live-before)
			}
		}
	}
}

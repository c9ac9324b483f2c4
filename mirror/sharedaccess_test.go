package mirror

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

const scopeWeights = "/api/v1/models/" + hubModel + "/repo?FilePath=" + weightsName

// expectNoFiles asks for cached files in all ways.
func (r *sharedRig) expectNoFiles(header ...string) {
	r.t.Helper()
	for _, path := range []string{weightsPath, configPath, "/acme/tiny/resolve/" + r.commit + "/" + weightsName, scopeWeights} {
		for _, method := range []string{http.MethodGet, http.MethodHead} {
			if got := r.do(wait.Context(r.t), method, path, header...); got.status < 400 {
				r.t.Errorf("%s %s with %q: status %d, %v", method, path, header, got.status, got.err)
			}
		}
	}
}

func TestSharedAccess(t *testing.T) {
	for name, tc := range map[string]struct {
		access modelhubtest.Access
		habits modelhubtest.Habits
		code   string
	}{
		"gated":                     {modelhubtest.Gated, modelhubtest.Habits{MasksHashes: true}, "GatedRepo"},
		"gated, with public hashes": {modelhubtest.Gated, modelhubtest.Habits{}, "GatedRepo"},
		"private":                   {modelhubtest.Private, modelhubtest.Habits{}, "RepoNotFound"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSharedRig(t, tc.habits)
			r.hub.Restrict(hubModel, tc.access)
			login := []string{"Authorization", bearer, "Cookie", "m_session_id=" + modelhubtest.Token}
			r.expectModel(login...)
			r.expectModel(login...)
			if copies := r.copiesOfWeights(); copies != 2 {
				t.Errorf("the two hubs have sent %v copies", copies)
			}

			r.expectNoFiles()
			r.expect(r.get(weightsPath), "status 401", tc.code)
			r.expectNoFiles("Authorization", "Bearer hf_WRONG")
			if tc.habits.MasksHashes || tc.access == modelhubtest.Private {
				r.expect(r.get(modelAPI+"/tree/"+r.commit+"?recursive=true"), "!"+digest.FromBytes(r.files[weightsName]).Encoded())
			}

			// The token is revoked, and then the source is down.
			for _, status := range []int{http.StatusUnauthorized, http.StatusServiceUnavailable} {
				r.failHub(func(req *http.Request) faults.Fault {
					if status == http.StatusUnauthorized && req.Header.Get("Authorization") == "" {
						return faults.Fault{}
					}
					return faults.Fault{Status: status}
				})
				r.passMinute()
				r.expectNoFiles(login...)
				r.expectNoFiles()
			}
			r.stop()
			r.expectNoToken()
		})
	}
}

// expectNoToken searches the log and the disk.
func (r *sharedRig) expectNoToken() {
	r.t.Helper()
	all := r.log.String()
	err := filepath.WalkDir(r.cfg.Dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(name)
		all += name + string(content)
		return err
	})
	if err != nil || strings.Contains(all, modelhubtest.Token) || strings.Contains(all, "Signature=") {
		r.t.Errorf("a token or a signed address was stored or logged, or: %v", err)
	}
}

// One refusal hides all files and revisions from a later outage.
func TestSharedModelStopsBeingPublic(t *testing.T) {
	for _, access := range []modelhubtest.Access{modelhubtest.Gated, modelhubtest.Private} {
		r := newSharedRig(t, modelhubtest.Habits{})
		r.expectModel()
		r.hub.Restrict(hubModel, access)
		r.passMinute()
		r.expectFile(configPath, "config.json", "Authorization", bearer)
		r.expect(r.get(scopeWeights), "!status 200")
		r.failHub(func(*http.Request) faults.Fault { return faults.Fault{Status: http.StatusBadGateway} })
		r.passMinute()
		r.expectNoFiles()
		r.restart()
		r.expectNoFiles()
	}
}

// A proxy in front of the hub leads anonymous callers to its login page.
func TestSharedLoginPageGrantsNothing(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	for _, size := range []int{100, 100_000} { // with and without a Content-Length
		page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, "<html>", strings.Repeat(" ", size))
		}))
		t.Cleanup(page.Close)
		r.failHub(func(req *http.Request) faults.Fault {
			if strings.Contains(req.URL.Path, "/resolve/") && req.Header.Get("Authorization") == "" {
				return faults.Fault{Status: http.StatusFound, Header: http.Header{"Location": {page.URL}}}
			}
			return faults.Fault{}
		})
		r.passMinute()
		r.expectFile(weightsPath, weightsName, "Authorization", bearer)
		r.expect(r.get(weightsPath), "<html>")
	}
}

func TestSharedWrongRevisionHidesNothing(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	r.expectModel()
	r.expect(r.get(modelAPI+"/revision/typo"), "RevisionNotFound")
	r.hub.Close()
	r.restart()
	r.expectModel()
}

// withImage packs the rig's model from the hub, and makes the image desired. It returns the image's largest layer.
func (r *sharedRig) withImage(source string) (registry *rig, layer []byte) {
	r.t.Helper()
	registry = newRig(r.t)
	files, err := modelhub.HuggingFace(modelhub.Config{Model: hubModel, Endpoint: r.hub.HuggingFace, Token: modelhubtest.Token})
	if err != nil {
		r.t.Fatal(err)
	}
	defer files.Close()
	packed, err := publish.Pack(wait.Context(r.t), publish.PackConfig{Source: files, Target: registry.open(repoName), Tag: "v1"})
	if err != nil {
		r.t.Fatal(err)
	}
	tracker := make(fakeTracker)
	r.cfg.Upstreams, r.cfg.Tracker = []Upstream{registry.upstreamConfig()}, tracker
	r.restart()
	r.t.Cleanup(r.stop)
	tracker.reply(r.t, wire.DesiredReply{Models: []wire.DesiredModel{{Name: "m", Reference: "reg.example.com/" + repoName + ":v1", Source: source}}})
	for _, l := range packed.Image.Layers {
		if content := registry.get(blobPath(l.Digest)).body; len(content) > len(layer) {
			layer = content
		}
	}
	return registry, layer
}

// storeLayer lets the mirror read a layer, as for a node.
func (r *sharedRig) storeLayer(layer []byte) {
	r.t.Helper()
	blob, err := r.mirror.Blob(wait.Context(r.t), Repository{Upstream: "reg.example.com", Name: repoName}, digest.FromBytes(layer))
	if err != nil {
		r.t.Fatal(err)
	}
	defer blob.Close()
	if err := blob.Wait(wait.Context(r.t), blob.Size()); err != nil {
		r.t.Fatal(err)
	}
}

func TestSharedChecksumGrantsNothing(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	r.hub.Restrict(hubModel, modelhubtest.Private)
	_, layer := r.withImage(clientcache.HuggingFace.Repository(r.hub.HuggingFace, hubModel))
	r.storeLayer(layer)
	r.expectFile(weightsPath, weightsName, "Authorization", bearer)
	for i, secret := range [][]byte{layer, r.files[weightsName]} {
		thief := fmt.Sprint("thief/m", i)
		r.hub.Commit(thief, map[string][]byte{weightsName: make([]byte, len(secret))})
		r.hub.Mislabel(thief, weightsName, secret)
		for _, span := range []string{"bytes=0-2097151", "", "bytes=4096-"} {
			got := r.get("/"+thief+"/resolve/main/"+weightsName, "Range", span)
			if got.status < 300 && (len(bytes.Trim(got.body, "\x00")) > 0 || len(got.body) == len(secret)) {
				t.Errorf("secret %d, range %q: status %d with %d bytes", i, span, got.status, len(got.body))
			}
		}
	}
}

func TestSharedReadsModelOfCluster(t *testing.T) {
	for name, tc := range map[string]struct {
		endpoint               string // "" is that of the rig
		isStored, registryDown bool
		fromSource             float64
	}{
		"from the registry":       {},
		"from the mirror's layer": {isStored: true, registryDown: true},
		"the registry is down":    {registryDown: true, fromSource: 1},
		"of another endpoint":     {endpoint: "https://other.example", fromSource: 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSharedRig(t, modelhubtest.Habits{})
			registry, layer := r.withImage(clientcache.HuggingFace.Repository(cmp.Or(tc.endpoint, r.hub.HuggingFace), hubModel))
			if tc.isStored {
				r.storeLayer(layer)
			}
			if tc.registryDown {
				registry.setFault(func(req *http.Request) registryserver.Fault {
					if strings.HasSuffix(req.URL.Path, digest.FromBytes(layer).String()) {
						return registryserver.Fault{Status: http.StatusServiceUnavailable}
					}
					return registryserver.Fault{}
				})
			}
			before := r.copiesOfWeights()
			if got := r.get(weightsPath, "Range", "bytes=5-2000004"); !bytes.Equal(got.body, r.files[weightsName][5:2000005]) {
				t.Errorf("a range: status %d, %d bytes, %v", got.status, len(got.body), got.err)
			}
			r.expectFile(weightsPath, weightsName)
			if copies := r.copiesOfWeights() - before; math.Abs(copies-tc.fromSource) > 0.001 {
				t.Errorf("the source has sent %v copies", copies)
			}
		})
	}
}

// A tenant can write its own images, so the wrong bytes of one must not reach another team.
func TestSharedDistrustsImages(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	registry, layer := r.withImage(clientcache.HuggingFace.Repository(r.hub.HuggingFace, hubModel))
	registry.setFault(func(req *http.Request) registryserver.Fault {
		return registryserver.Fault{Flip: strings.HasSuffix(req.URL.Path, digest.FromBytes(layer).String())}
	})
	if got := r.get(weightsPath, "Range", "bytes=0-1999999"); !bytes.Equal(got.body, r.files[weightsName][:2000000]) {
		t.Errorf("a range: status %d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	r.restart()
	r.expectFile(weightsPath, weightsName)
}

func TestSharedRefusals(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{}, func(c *Config) {
		c.SharedEndpoint.PlainTokens = false
		c.SharedEndpoint.Allows = func(_ clientcache.Hub, name, revision string) bool { return name == hubModel && revision == "v1" }
	})
	r.hub.Tag(hubModel, "v1", r.commit)
	const onlyModels, notServed, onlyTLS = "only downloads models", "byName.models", "only over TLS"
	for line, want := range map[string]string{
		"POST /api/repos/create":                            onlyModels,
		"POST /api/models/acme/tiny/commit/v1":              onlyModels,
		"DELETE /api/models/acme/tiny":                      onlyModels,
		"GET /api/models/acme/tiny/xet-write-token/a":       onlyModels,
		"GET /api/models?search=a":                          onlyModels,
		"GET /datasets/squad/resolve/v1/a":                  onlyModels,
		"GET /acme/tiny/resolve/v1/../../../b/resolve/v1/a": onlyModels,
		"GET /acme/tiny/resolve/v1/%2e%2e%2Fa":              onlyModels,
		"GET /v2/":                                          onlyModels,
		"GET /api/models/acme/other/revision/v1":            notServed,
		"GET " + weightsPath:                                notServed,
		"GET " + modelAPI + "/tree/" + r.commit:             notServed,
	} {
		method, path, _ := strings.Cut(line, " ")
		r.expect(r.do(wait.Context(t), method, path), "status 403", "GatedRepo", want)
	}
	r.expect(r.do(wait.Context(t), http.MethodPost, "/api/v1/login"), "status 401", onlyTLS)
	const allowed = "/acme/tiny/resolve/v1/config.json"
	r.expect(r.get(allowed, "Authorization", bearer), "status 401", onlyTLS)
	r.expect(r.get(allowed, "Cookie", "m_session_id=a"), "status 401", onlyTLS)
	if asked := r.hub.Requests(); len(asked) > 0 {
		t.Errorf("the source was asked: %v", asked)
	}
	r.expectFile(allowed, "config.json")
	r.expectFile("/acme/tiny/resolve/"+r.commit+"/config.json", "config.json")

	withTLS := httptest.NewTLSServer(r.mirror.SharedHandler())
	defer withTLS.Close()
	r.url, r.client = withTLS.URL, withTLS.Client()
	r.expectFile(allowed, "config.json", "Authorization", bearer)
	r.expect(r.get("/api/whoami-v2", "Authorization", bearer), `"name":"test"`)
}

// FuzzSharedRoutes: whatever a client sends, the source hears only of the allowed model.
func FuzzSharedRoutes(f *testing.F) {
	for _, target := range []string{
		configPath, modelAPI + "/tree/main/a%20b?recursive=1", modelAPI + "/refs", scopeWeights, "/acme/tiny/resolve/main/../../../secret/resolve/main/a",
		modelAPI + "/revision/..%2F..%2Fsecret", "/api/resolve-cache/models/acme/secret/" + strings.Repeat("a", 40) + "/a", "//acme/secret/resolve/main/a",
	} {
		f.Add(http.MethodGet, target, "bytes=0-")
	}
	f.Add(http.MethodPost, modelAPI+"/paths-info/main", "")
	r := newSharedRig(f, modelhubtest.Habits{}, func(c *Config) {
		c.Logger, c.SharedEndpoint.Allows = nil, func(_ clientcache.Hub, name, _ string) bool { return name == hubModel }
	})
	isAllowed := regexp.MustCompile(`^(/lfs$|/api/whoami-v2$|/api/v1/login$|/openapi/v1/users/me$|(/(open)?api(/v1|/resolve-cache)?/models)?/acme/tiny(/|$))`)
	var strayed atomic.Pointer[string]
	r.failHub(func(req *http.Request) faults.Fault {
		if !isAllowed.MatchString(path.Clean(req.URL.Path)) {
			strayed.Store(&req.RequestURI)
		}
		return faults.Fault{}
	})
	f.Fuzz(func(t *testing.T, method, target, span string) {
		req, err := http.NewRequestWithContext(t.Context(), method, "http://127.0.0.1/"+strings.TrimPrefix(target, "/"), http.NoBody)
		if err != nil {
			return
		}
		req.Header.Set("Range", span)
		r.mirror.SharedHandler().ServeHTTP(httptest.NewRecorder(), req)
		if at := strayed.Load(); at != nil {
			t.Fatalf("%s %s has reached the source as %s", method, target, *at)
		}
	})
}

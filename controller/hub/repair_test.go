package hub

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
	"github.com/shoal-project/shoal/internal/builtin/server"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/s3store"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// losingRegistry is distribution, with access to its files.
type losingRegistry struct {
	t               *testing.T
	dir, host       string
	pulls, requests atomic.Int64
	blobStatus      atomic.Int64 // replaces the answers about blobs, unless it is 0

	mu       sync.Mutex
	uploaded []digest.Digest
}

// newLosingRegistry starts a registry. With a cache, it answers HEAD for blobs that are gone.
func newLosingRegistry(t *testing.T, cache bool) *losingRegistry {
	r := &losingRegistry{t: t, dir: scratch.Dir(t)}
	storage := configuration.Storage{"filesystem": {"rootdirectory": r.dir}}
	if cache {
		storage["cache"] = configuration.Parameters{"blobdescriptor": "inmemory"}
	}
	quiet := distributionapp.WithLogger(t.Context(), slog.New(slog.DiscardHandler))
	app := handlers.NewApp(quiet, &configuration.Configuration{Storage: storage})
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.count(req)
		if status := r.blobStatus.Load(); status != 0 && strings.Contains(req.URL.Path, "/blobs/") {
			w.WriteHeader(int(status))
			return
		}
		app.ServeHTTP(w, req)
	}))
	t.Cleanup(front.Close)
	r.host = front.Listener.Addr().String()
	return r
}

func (r *losingRegistry) count(req *http.Request) {
	if strings.HasPrefix(req.URL.Path, "/v2/m/") {
		r.requests.Add(1)
	}
	if req.Method == http.MethodGet && strings.Contains(req.URL.Path, "/manifests/") {
		r.pulls.Add(1)
	}
	if d := req.URL.Query().Get("digest"); d != "" {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.uploaded = append(r.uploaded, digest.Digest(d))
	}
}

func blobPath(d digest.Digest) string {
	return "docker/registry/v2/blobs/sha256/" + d.Encoded()[:2] + "/" + d.Encoded() + "/data"
}

// lose deletes blobs. The result checks that they are back, and that no others were sent.
func (r *losingRegistry) lose(lost ...digest.Digest) (wantBack func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.uploaded = nil
	for _, d := range lost {
		must(r.t, os.Remove(filepath.Join(r.dir, blobPath(d))))
	}
	return func() {
		r.t.Helper()
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, d := range lost {
			_, err := os.Stat(filepath.Join(r.dir, blobPath(d)))
			must(r.t, err)
		}
		for _, d := range r.uploaded {
			if !slices.Contains(lost, d) {
				r.t.Errorf("%s was sent, and only %s was lost", d, lost)
			}
		}
	}
}

// newRepairingHub returns a hub whose model has two layers.
func newRepairingHub(t *testing.T, targets ...*losingRegistry) *signingHub {
	h := newSigningHub(t, "")
	h.main.files = map[string][]byte{"a/weights": make([]byte, 300<<10), "b/weights": []byte("b")}
	h.other, h.md.Spec.Targets.Registries = h.main, nil
	for _, r := range targets {
		target := v1alpha1.RegistryTarget{Host: r.host, Repository: "m", Insecure: true}
		h.md.Spec.Targets.Registries = append(h.md.Spec.Targets.Registries, target)
	}
	return h
}

// settles reconciles without pauses after failed copies, and checks the condition Synced.
func (h *signingHub) settles(synced bool, words ...string) {
	h.t.Helper()
	h.copies.retries.Base, h.copies.retries.Max = time.Nanosecond, time.Nanosecond
	for range 5 {
		h.recordResults(h.md)
		o, err := h.observe(h.t.Context(), h.md)
		must(h.t, err)
		updateStatus(h.md, o, &h.md.Status)
		h.startWork(h.t.Context(), h.md, o, plan(&h.md.Spec, o), false)
		for _, kind := range h.allOperations() {
			kind.wait()
		}
	}
	got := apimeta.FindStatusCondition(h.md.Status.Conditions, v1alpha1.ConditionSynced)
	lacks := func(word string) bool { return !strings.Contains(got.Message, word) }
	if (got.Status == "True") != synced || slices.ContainsFunc(words, lacks) {
		h.t.Fatalf("want Synced=%t with %q: %+v", synced, words, got)
	}
}

// parts returns a part of each kind of the packed image.
func (h *signingHub) parts() map[string]digest.Digest {
	ctx := h.t.Context()
	repo, err := h.packer.Registries.Open(ctx, h.md.Namespace, registries.Locations(&h.md.Spec)[0])
	must(h.t, err)
	defer repo.Close()
	image, err := model.Resolve(ctx, repo, "v1")
	must(h.t, err)
	configOf := func(reference string) digest.Digest {
		var parsed ocispec.Manifest
		m, err := repo.GetManifest(ctx, reference)
		must(h.t, err)
		must(h.t, json.Unmarshal(m.Content, &parsed))
		return parsed.Config.Digest
	}
	return map[string]digest.Digest{
		"weights": image.Layers[0].Digest, "small": image.Layers[1].Digest,
		"hashes": image.Layers[0].Hashes, "table": image.Table.Digest,
		"index": image.Index.Digest, "manifest": image.Manifest.Digest,
		"config": configOf(image.Manifest.Digest.String()), "modelpack": configOf("v1-modelpack"),
	}
}

var kindsOfParts = []string{"weights", "hashes", "table", "config", "manifest", "index"}

func TestLostPartsComeFromTheSource(t *testing.T) {
	t.Parallel()
	for name, isImage := range map[string]bool{"files": false, "an image": true} {
		t.Run(name, func(t *testing.T) {
			r := newLosingRegistry(t, false)
			h := newRepairingHub(t, r)
			if isImage {
				h.push(h.main, "source", "v1")
				from := &v1alpha1.ImageSource{Reference: h.host + "/source:v1", Insecure: true}
				h.md.Spec.ModelSource = v1alpha1.ModelSource{Image: from}
			}
			h.settles(true)
			parts := h.parts()
			for _, kind := range kindsOfParts {
				t.Log(kind)
				wantBack := r.lose(parts[kind], parts["modelpack"])
				h.restart()
				h.settles(true)
				wantBack()
			}
		})
	}
}

func TestLossBehindACache(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := newLosingRegistry(t, true)
	h := newRepairingHub(t, r)
	h.settles(true)
	wantBack := r.lose(h.parts()["weights"])
	h.restart()
	h.settles(true)
	wantBack()
}

func TestRegistriesRepairEachOther(t *testing.T) {
	t.Parallel()
	a, b := newLosingRegistry(t, false), newLosingRegistry(t, false)
	h := newRepairingHub(t, a, b)
	h.settles(true)
	parts := h.parts()
	h.other.files = nil
	for _, kind := range kindsOfParts {
		t.Log(kind)
		wantInA, wantInB := a.lose(parts[kind]), b.lose(parts["small"])
		h.md.Status.Registries = nil // neither is known to have the image
		h.restart()
		h.settles(true)
		wantInA()
		wantInB()
	}
	if said := strings.Join(h.md.Status.Warnings, "\n"); !strings.Contains(said, a.host) {
		t.Errorf("the warnings do not name the registry: %q", said)
	}
}

// TestLossWithChangedSource: a refusal is no loss, and other files never get the version's tag.
func TestLossWithChangedSource(t *testing.T) {
	t.Parallel()
	r := newLosingRegistry(t, false)
	h := newRepairingHub(t, r)
	h.md.Spec.ReplaceTag = true
	h.settles(true)
	parts := h.parts()
	for _, status := range []int64{http.StatusForbidden, http.StatusBadRequest, 0} {
		r.blobStatus.Store(status)
		h.restart()
		if h.settles(true); h.opens.Load() != 1 {
			t.Fatalf("the source is read after the status %d", status)
		}
	}
	r.lose(parts["small"])
	h.other.files = map[string][]byte{"a/weights": h.main.files["a/weights"], "b/weights": []byte("c")}
	h.restart()
	h.settles(false, parts["small"].String(), "restore its files")
	if got := h.parts()["index"]; got != parts["index"] || got.String() != h.md.Status.Digest {
		t.Errorf("the tag names %s, and the status %s", got, h.md.Status.Digest)
	}
}

// TestCostOfChecks: parts are checked rarely or on a report, and that counts as no pull.
func TestCostOfChecks(t *testing.T) {
	t.Parallel()
	r := newLosingRegistry(t, false)
	h := newRepairingHub(t, r)
	h.settles(true)
	op := h.copies.byUID[h.md.UID][onlyLocation(h.md).Reference()]
	stuck := []metav1.Condition{{Type: shoalv1alpha1.ConditionHealthy, Reason: conditions.ReasonPodsStuck}}
	const all = 13 // the tag, 4 manifests, 3 configs, the table, and 2 layers with their hashes
	clock := time.Now()
	for _, step := range []struct {
		name     string
		passed   time.Duration
		reported []metav1.Condition
		requests int64
	}{
		{"a recheck", h.cfg.RecheckInterval, nil, 1},
		{"a report", time.Minute, stuck, all},
		{"the same report", time.Minute, stuck, 0},
		{"its end", time.Minute, nil, 1},
		{"an hour", time.Hour, nil, all},
	} {
		o, err := h.observe(t.Context(), h.md)
		must(t, err)
		replica := new(shoalv1alpha1.ModelReplica)
		replica.Status.Conditions = step.reported
		clock = clock.Add(step.passed)
		o.now, o.clusters = clock, []observedCluster{{replica: replica}}
		op.endedAt = time.Now().Add(-step.passed)
		op.Next = op.endedAt.Add(h.cfg.RecheckInterval)
		r.requests.Store(0)
		r.pulls.Store(0)
		h.startCopy(h.md, o, copyTask{})
		if h.copies.wait(); r.requests.Load() != step.requests || r.pulls.Load() != 0 {
			t.Errorf("%s: %d requests and %d pulls", step.name, r.requests.Load(), r.pulls.Load())
		}
	}
}

// TestLossInBucket: the built-in registry gets parts back from the source, or by another upload.
func TestLossInBucket(t *testing.T) {
	tier.Slow(t)
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_SHARED_CREDENTIALS_FILE": os.DevNull, "AWS_CONFIG_FILE": os.DevNull, "AWS_PROFILE": "", "AWS_CA_BUNDLE": "",
	} {
		t.Setenv(name, value)
	}
	h, store := newRepairingHub(t), s3store.New()
	front := httptest.NewServer(store)
	t.Cleanup(front.Close)
	h.packer.Registries.BuiltIn = startBuiltIn(t, func(*http.Request) {}, func(cfg *server.Config) {
		cfg.Dir = ""
		cfg.Bucket = &bucketstore.Config{URL: "s3://models/shoal", Endpoint: front.URL, Limit: 1 << 40, Handover: 1}
	})
	registries.SetDefaultRegistry(h.md)
	h.settles(true)
	parts := h.parts()
	keyOf := func(kind string) string { return "shoal/" + blobPath(parts[kind]) }
	lose := func(kinds ...string) {
		for _, kind := range kinds {
			if len(store.Keys(keyOf(kind))) != 1 {
				t.Fatalf("the bucket lacks the %s", kind)
			}
			list := strings.NewReader("<Delete><Object><Key>" + keyOf(kind) + "</Key></Object></Delete>")
			request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/models?delete", list)
			store.ServeHTTP(httptest.NewRecorder(), request)
		}
		h.restart()
	}
	lose("small", "table")
	h.settles(true)

	own := registries.BuiltInLocation(h.md)
	h.md.Spec.ModelSource = v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: own.Reference()}}
	h.md.Status.Revision = h.md.Status.Digest
	repo, err := h.packer.Registries.Open(t.Context(), h.md.Namespace, own)
	must(t, err)
	defer repo.Close()
	for _, kind := range []string{"small", "table", "manifest", "config"} {
		t.Log(kind)
		lose(kind)
		h.settles(false, "has lost", "the same files again with shoal distribute")
		sent, err := publish.Pack(t.Context(), publish.PackConfig{
			Source: h.main, Target: repo, Tag: "v1", Expect: parts["index"], KeepTag: true, AllowIncomplete: true,
		})
		must(t, err)
		if h.settles(true); sent.BytesSent > 100<<10 {
			t.Errorf("the upload has sent %d bytes", sent.BytesSent)
		}
	}
}

package publish_test

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// withRule returns a repository in a new registry that follows rule.
func withRule(t *testing.T, rule registrytest.Rule) *registry.Repository {
	reg := newRegistry(t)
	handler := rule(reg.app)
	reg.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		handler.ServeHTTP(w, r)
		return true
	})
	return reg.open("models/m")
}

// expiring deletes the first blob that is committed before a request for which when is true, as often as
// times says.
func expiring(times int, when func(*http.Request) bool) registrytest.Rule {
	return func(next http.Handler) http.Handler {
		var mu sync.Mutex
		first, left := "", times
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			if first != "" && left > 0 && when(r) {
				left--
				next.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodDelete, "/v2/models/m/blobs/"+first, nil))
			}
			next.ServeHTTP(w, r)
			first = cmp.Or(first, r.URL.Query().Get("digest"))
		})
	}
}

func always(*http.Request) bool { return true }

// Push, copy and restore give the same image under the rules of each registry, also a second time.
func TestRulesOfRegistries(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	bare := registrytest.Rewrite(func(r *http.Request, answer *httptest.ResponseRecorder) {
		answer.Header().Del("Docker-Content-Digest")
		if r.Method == http.MethodGet {
			answer.Header().Del("Content-Length")
		}
	})
	atManifest := func(r *http.Request) bool {
		return r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/manifests/")
	}
	for name, c := range map[string]struct {
		rule    registrytest.Rule
		size    int
		warning string
	}{
		"no chunks":                 {rule: registrytest.NoChunks, size: 9 << 20},
		"ghcr.io":                   {rule: registrytest.GHCR, size: 9 << 20},
		"immutable tags":            {rule: registrytest.ImmutableTags},
		"no ModelPack":              {rule: registrytest.NoModelPack, warning: "v1-modelpack is not written"},
		"no digests in headers":     {rule: bare},
		"a layer expires":           {rule: expiring(1, always)},
		"a layer expires very late": {rule: expiring(1, atManifest)},
	} {
		t.Run(name, func(t *testing.T) {
			tree := map[string][]byte{"a/weights.bin": bytesOf(1, max(c.size, 1)), "config.json": []byte("{}")}
			from := newRegistry(t).open("models/from")
			image := packTree(t, from, "v1", tree).Image
			// A manifest without its index has lost the metadata, which Copy restores.
			for _, original := range []string{"", "v1", image.Manifest.Digest.String()} {
				to, warned := withRule(t, c.rule), ""
				isRenamed := false
				warn := func(text string) {
					if strings.Contains(text, "a new digest") {
						isRenamed = true
					} else {
						warned = text
					}
				}
				for range 2 {
					if original != "" {
						mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: original, ToTag: "v1", Warn: warn})
						continue
					}
					cfg := publish.PackConfig{Source: newDir(t, writeTree(t, tree), ""), Target: to, Tag: "v1", Warn: warn}
					if _, err := publish.Pack(wait.Context(t), cfg); err != nil {
						t.Fatal(err)
					}
				}
				if got := checkPulled(t, to, "v1", tree); got.Index.Digest != image.Index.Digest {
					t.Errorf("from %q: the image is %s, want %s", original, got.Index.Digest, image.Index.Digest)
				}
				if isRenamed != (original == image.Manifest.Digest.String()) {
					t.Errorf("from %q: a warning about a new digest: %v", original, isRenamed)
				}
				if !strings.Contains(warned, c.warning) || c.warning == "" && warned != "" {
					t.Errorf("from %q: warning %q, want %q", original, warned, c.warning)
				}
			}
		})
	}
}

// packText packs a model of one file.
func packText(t *testing.T, cfg publish.PackConfig, text, checksum string) (*publish.PackResult, error) {
	dir := newDir(t, writeTree(t, map[string][]byte{"a.txt": []byte(text)}), "")
	cfg.Source, cfg.Tag = &promisedSource{Source: dir, checksums: map[string]string{"a.txt": checksum}}, cmp.Or(cfg.Tag, "v1")
	return publish.Pack(wait.Context(t), cfg)
}

func TestRefusalsNameTheirCause(t *testing.T) {
	t.Parallel()
	immutable := withRule(t, registrytest.ImmutableTags)
	image := packTree(t, immutable, "v1", map[string][]byte{"a.txt": []byte("old")}).Image
	for want, cfg := range map[string]publish.PackConfig{
		"seems to be immutable": {Target: immutable},
		"use at most 118":       {Target: immutable, Tag: strings.Repeat("a", 119)},
		"give the image a tag":  {Target: immutable, Tag: image.Index.Digest.String()},
		"garbage collection":    {Target: withRule(t, expiring(forever, always))},
	} {
		if _, err := packText(t, cfg, "new", ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
	if err := immutable.Tag(wait.Context(t), image.Index, "alone"); err != nil {
		t.Fatal(err)
	}
	packText(t, publish.PackConfig{Target: immutable, Tag: "alone"}, "new", "")
	checkNoTag(t, immutable, "alone"+model.ModelPackSuffix)

	docs, _ := model.DescribeImage(image.Layers)
	if err := immutable.Delete(wait.Context(t), docs.Manifests[1].Desc); err != nil {
		t.Fatal(err)
	}
	_, err := publish.Copy(wait.Context(t), publish.CopyConfig{From: immutable, To: immutable, Tag: "v1", ToTag: "v2", Verbatim: true})
	if err == nil || !strings.Contains(err.Error(), "linux/arm64") {
		t.Errorf("a missing platform: %v", err)
	}
}

// otherRegistry has only the methods of publish.Registry, like that of another program.
type otherRegistry struct {
	publish.Registry
	name string
}

func (r otherRegistry) Name() string { return r.name }

func TestPackIntoOtherRegistry(t *testing.T) {
	t.Parallel()
	tree := map[string][]byte{"weights.bin": bytesOf(1, 33<<20)}
	repo := newRegistry(t).open("models/m")
	cfg := publish.PackConfig{Source: newDir(t, writeTree(t, tree), ""), Target: otherRegistry{repo, "other/m"}, Tag: "v1"}
	if _, err := publish.Pack(wait.Context(t), cfg); err != nil {
		t.Fatal(err)
	}
	checkPulled(t, repo, "v1", tree)
}

func TestSizeWarningComesFirst(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(wait.Context(t))
	defer cancel()
	source, warned := &zeroSource{size: 11e9}, ""
	publish.Pack(ctx, publish.PackConfig{
		Source: source, Target: otherRegistry{newRegistry(t).open("m"), "ghcr.io/m"}, Tag: "v1",
		Warn:     func(text string) { warned = text; cancel() },
		Progress: func(publish.Progress) { cancel() },
	})
	if !strings.Contains(warned, "weights.bin") || !strings.Contains(warned, "10 GB") || source.read.Load() > 0 {
		t.Errorf("warning %q after %d bytes", warned, source.read.Load())
	}
}

func TestKeepTag(t *testing.T) {
	t.Parallel()
	var created atomic.Bool // by the first upload
	repo := withRule(t, registrytest.RefuseIf(http.StatusUnauthorized, "UNAUTHORIZED", "", func(r *http.Request) bool {
		created.CompareAndSwap(false, r.Method == http.MethodPost)
		return !created.Load()
	}))
	keep := publish.PackConfig{Target: repo, KeepTag: true, Repeatable: true}
	first, err := packText(t, keep, "one", "etag:1")
	if err != nil {
		t.Fatal(err)
	}
	v1 := first.Image.Index.Digest
	if same, err := packText(t, keep, "one", "etag:2"); err != nil || same.Image.Index.Digest != v1 {
		t.Errorf("the same files from another source: %+v, %v", same, err)
	}
	packTree(t, repo, "v2", map[string][]byte{"a.txt": []byte("six")})
	_, sameSize := packText(t, keep, "two", "")
	_, otherSize := packText(t, keep, "three", "")
	_, copied := publish.Copy(wait.Context(t), publish.CopyConfig{From: repo, To: repo, Tag: "v2", ToTag: "v1", KeepTag: true})
	for _, err := range []error{sameSize, otherSize, copied} {
		if taken, ok := errors.AsType[*publish.TagError](err); !ok || taken.Digest != v1 {
			t.Errorf("other content: %v", err)
		}
	}
	_, err = packText(t, publish.PackConfig{Target: repo, Expect: v1}, "two", "")
	if _, ok := errors.AsType[*publish.DigestError](err); !ok {
		t.Errorf("another digest than expected: %v", err)
	}
	checkPulled(t, repo, "v1", map[string][]byte{"a.txt": []byte("one")})

	// An image that has reused a layer can be packed again without the image that it took the layer from.
	reused, err := packText(t, publish.PackConfig{Target: repo, Tag: "v3", Repeatable: true}, "one", "other:3")
	if err != nil || reused.LayersReused != 1 {
		t.Fatalf("%+v, %v", reused, err)
	}
	again := publish.PackConfig{Target: newRegistry(t).open("models/m"), Expect: reused.Image.Index.Digest}
	if _, err := packText(t, again, "one", "other:3"); err != nil {
		t.Error(err)
	}
	// Neither a layer from another source nor the checksums of this one hide the expected image.
	fromFolder, _ := packText(t, publish.PackConfig{Target: newRegistry(t).open("m")}, "one", "")
	for _, again.Expect = range []digest.Digest{v1, fromFolder.Image.Index.Digest} {
		if _, err := packText(t, again, "one", "etag:1"); err != nil {
			t.Error(err)
		}
	}
}

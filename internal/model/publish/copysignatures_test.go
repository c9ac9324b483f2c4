package publish_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const signatureKey = "dev.cosignproject.cosign/signature"

// signByTag sets the signatures under cosign's tag. Signers whose names begin alike sign the same payload.
func signByTag(t *testing.T, repo *registry.Repository, image ocispec.Descriptor, signers ...string) {
	t.Helper()
	m := ociManifest(pushBlob(t, repo, ocispec.MediaTypeImageConfig, fmt.Appendf(nil, `{"by":"%s"}`, signers)), nil)
	for _, name := range signers {
		layer := pushBlob(t, repo, "application/vnd.dev.cosign.simplesigning.v1+json", []byte(name[:1]))
		layer.Annotations = map[string]string{signatureKey: name}
		m.Layers = append(m.Layers, layer)
	}
	if err := repo.Tag(wait.Context(t), pushManifest(t, repo, m.MediaType, m), sigformat.Tag(image.Digest)); err != nil {
		t.Fatal(err)
	}
}

// checkSigners reads all blobs of the signatures of signByTag and attach. want has their names, sorted.
func checkSigners(t *testing.T, repo *registry.Repository, image ocispec.Descriptor, want string) {
	t.Helper()
	all, err := repo.ListReferrers(wait.Context(t), image, 10)
	if err != nil {
		t.Fatal(err)
	}
	if tagged, err := repo.Resolve(wait.Context(t), sigformat.Tag(image.Digest)); err == nil {
		all = append(all, tagged)
	}
	read := func(desc ocispec.Descriptor) []byte {
		raw, err := content.FetchAll(wait.Context(t), repo, desc)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	var names []string
	for _, desc := range all {
		var m ocispec.Manifest
		json.Unmarshal(read(desc), &m)
		read(m.Config)
		for _, l := range m.Layers {
			name := string(read(l))
			if m.Subject == nil {
				name = l.Annotations[signatureKey]
			}
			names = append(names, name)
		}
	}
	if slices.Sort(names); strings.Join(names, " ") != want {
		t.Errorf("%s has the signatures %q, want %q", repo.Name(), names, want)
	}
}

// copiedModel returns two repositories with the same unsigned image v1.
func copiedModel(t *testing.T, east, west *testRegistry) (from, to *registry.Repository, image ocispec.Descriptor) {
	t.Helper()
	from, to = east.open("models/m"), west.open("models/m")
	packTree(t, from, "v1", map[string][]byte{"a.txt": []byte("a")})
	return from, to, mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"}).Root
}

func TestCopyLateSignatures(t *testing.T) {
	t.Parallel()
	for name, api := range map[string][2]bool{"the source has the API": {true, false}, "the target has": {false, true}} {
		t.Run(name, func(t *testing.T) {
			east, west := newRegistry(t), newRegistry(t)
			var requests, writes atomic.Int64
			for i, reg := range []*testRegistry{east, west} {
				if api[i] {
					referrersAPI(reg)
				}
				next := reg.fault
				reg.setFault(func(w http.ResponseWriter, r *http.Request) bool {
					if requests.Add(1); r.Method != http.MethodGet {
						writes.Add(1)
					}
					return next != nil && next(w, r)
				})
			}
			from, to, image := copiedModel(t, east, west)
			arrive := func(count int, signers string) {
				t.Helper()
				for _, want := range []int{count, 0} {
					requests.Store(0)
					writes.Store(0)
					got, err := publish.CopySignatures(wait.Context(t), east.open("models/m"), west.open("models/m"), image.Digest)
					if got != want || err != nil {
						t.Fatalf("copied %d, want %d: %v", got, want, err)
					}
				}
				if requests.Load() > 5 || writes.Load() > 0 {
					t.Errorf("%d requests and %d writes, although nothing is new", requests.Load(), writes.Load())
				}
				checkSigners(t, to, image, signers)
			}
			arrive(0, "")
			attach(t, from, image, "bundle")
			signByTag(t, from, image, "a1")
			arrive(2, "a1 bundle")
			signByTag(t, from, image, "a1", "a2")
			arrive(1, "a1 a2 bundle")
			signByTag(t, to, image, "a1", "a2", "theirs")
			attach(t, to, image, "west")
			arrive(0, "a1 a2 bundle theirs west")
			signByTag(t, from, image, "a1", "a2", "c")
			attach(t, from, image, "east")
			arrive(2, "a1 a2 bundle c east theirs west")
			n, err := publish.CopySignatures(wait.Context(t), east.open("models/gone"), to, image.Digest)
			if n != 0 || err != nil {
				t.Errorf("from a repository that is gone: %d, %v", n, err)
			}
		})
	}
}

func TestCopySignaturesRefuses(t *testing.T) {
	t.Parallel()
	east, west := newRegistry(t), newRegistry(t)
	from, to, image := copiedModel(t, east, west)
	fails := func(count int, want string) {
		t.Helper()
		got, err := publish.CopySignatures(wait.Context(t), east.open("models/m"), to, image.Digest)
		if got != count || err == nil || !strings.Contains(err.Error(), want) || registry.Unavailable(err) {
			t.Errorf("copied %d: %v; want %d and %q", got, err, count, want)
		}
	}
	attach(t, from, image, "good")
	west.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		lost := r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, sigformat.ListTag(image.Digest))
		if lost {
			w.WriteHeader(http.StatusCreated)
		}
		return lost
	})
	fails(0, "does not list them all")
	west.setFault(nil)

	huge := pushBlob(t, from, "application/vnd.dev.sigstore.bundle.v0.3+json", []byte("huge"))
	huge.Size = 100e6
	pushManifest(t, from, ocispec.MediaTypeImageManifest, ociManifest(ocispec.DescriptorEmptyJSON, &image, huge))
	fails(1, "more than 16 MiB")
	checkSigners(t, to, image, "good")

	flood := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex}
	for i := range 10_000 {
		flood.Manifests = append(flood.Manifests,
			ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.FromString(fmt.Sprint(i)), Size: 500})
	}
	var requests atomic.Int64
	east.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		requests.Add(1)
		return strings.Contains(r.URL.Path, "/referrers/") && json.NewEncoder(w).Encode(flood) == nil
	})
	if fails(0, "more than 1024"); requests.Load() > 2 {
		t.Errorf("%d requests", requests.Load())
	}
}

func TestCopyFindsSignaturesWithoutTagList(t *testing.T) {
	t.Parallel()
	east := newRegistry(t)
	from, to, image := copiedModel(t, east, newRegistry(t))
	var signers []string
	for _, status := range []int{http.StatusForbidden, http.StatusNotFound} {
		east.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			lists := strings.HasSuffix(r.URL.Path, "/tags/list")
			if lists {
				w.WriteHeader(status)
			}
			return lists
		})
		signers = append(signers, fmt.Sprint(status))
		signByTag(t, from, image, signers...)
		mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"})
		checkSigners(t, to, image, strings.Join(signers, " "))
	}
}

// A repeated copy brings late signatures into a layout and out of it, and each side keeps its own.
func TestCopyAgainAfterSigning(t *testing.T) {
	t.Parallel()
	for name, archive := range map[string]bool{"folder": false, "archive": true} {
		t.Run(name, func(t *testing.T) {
			from, to, image := copiedModel(t, newRegistry(t), newRegistry(t))
			layout := ocilayout.Location{Path: filepath.Join(t.TempDir(), "m"), Archive: archive}
			carry := func(from, to *registry.Repository, inLayout, atTarget string) {
				t.Helper()
				if _, err := publish.CopyToLayout(wait.Context(t), publish.CopyConfig{From: from, Tag: "v1"}, layout); err != nil {
					t.Fatal(err)
				}
				checkSigners(t, openLayout(t, layout), image, inLayout)
				mustCopy(t, publish.CopyConfig{From: openLayout(t, layout), To: to, Tag: "v1"})
				checkSigners(t, to, image, atTarget)
			}
			carry(from, to, "", "")
			attach(t, from, image, "bundle")
			signByTag(t, from, image, "a1")
			signByTag(t, to, image, "west")
			carry(from, to, "a1 bundle", "a1 bundle west")
			signByTag(t, from, image, "a1", "east")
			carry(from, from, "a1 bundle east", "a1 bundle east")
			for range 2 {
				carry(to, from, "a1 bundle east west", "a1 bundle east west")
			}
		})
	}
}

func TestCopySignaturesLeavesRoom(t *testing.T) {
	t.Parallel()
	const bundle = "application/vnd.dev.sigstore.bundle.v0.3+json"
	for listed, want := range map[int]int{47: 3, 50: 2, 99: 1} {
		east := newRegistry(t)
		from, to, image := copiedModel(t, east, newRegistry(t))
		index := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex}
		index.SchemaVersion = 2
		index.Manifests = slices.Repeat([]ocispec.Descriptor{attach(t, to, image, "old")}, listed)
		list := pushManifest(t, to, index.MediaType, index)
		if err := to.Tag(wait.Context(t), list, sigformat.ListTag(image.Digest)); err != nil {
			t.Fatal(err)
		}
		report := attach(t, from, image, "report")
		for _, predicate := range []string{"https://spdx.dev/Document", sigformat.SignPredicate, ""} {
			m := ociManifest(ocispec.DescriptorEmptyJSON, &image, pushBlob(t, from, bundle, []byte("b")))
			m.Annotations = map[string]string{sigformat.PredicateAnnotation: predicate}
			pushManifest(t, from, m.MediaType, m)
		}
		east.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
			if listed >= 50 && strings.HasSuffix(r.URL.Path, report.Digest.String()) {
				t.Error("a report is read, although there is no room for it")
			}
			return false
		})
		got, err := publish.CopySignatures(wait.Context(t), from, to, image.Digest)
		if got != want || (err != nil) != (listed == 99) {
			t.Errorf("to %d referrers: copied %d, want %d: %v", listed, got, want, err)
		}
	}
}

func TestCopySignaturesPastFailures(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden} {
		east := newRegistry(t)
		east.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			refused := strings.HasSuffix(r.URL.Path, ".sig") ||
				r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, digest.FromString("broken").String())
			if refused {
				w.WriteHeader(status)
			}
			return refused
		})
		from, to, image := copiedModel(t, east, newRegistry(t))
		if _, err := publish.CopySignatures(wait.Context(t), from, to, image.Digest); err != nil {
			t.Errorf("%d for the missing tag: %v", status, err)
		}
		attach(t, from, image, "broken")
		attach(t, from, image, "good")
		if n, err := publish.CopySignatures(wait.Context(t), from, to, image.Digest); n != 1 || err == nil {
			t.Errorf("%d for a blob: copied %d: %v", status, n, err)
		}
		checkSigners(t, to, image, "good")
	}
}

func TestCopySaysWhatItMayLack(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		inTarget bool
		path     string
		status   int
		signers  string
	}{
		"no API":                   {false, "/referrers/", 406, "a bundle"},
		"the API fails":            {false, "/referrers/", 500, "a"},
		"the list is forbidden":    {false, `/sha256-\w+$`, 403, "a"},
		"the tag is forbidden":     {false, `\.sig$`, 403, "bundle"},
		"the target takes no list": {true, `/sha256-\w+$`, 405, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			east, west := newRegistry(t), newRegistry(t)
			from, to, image := copiedModel(t, east, west)
			attach(t, from, image, "bundle")
			signByTag(t, from, image, "a")
			odd := map[bool]*testRegistry{false: east, true: west}[tc.inTarget]
			odd.setFault(func(w http.ResponseWriter, r *http.Request) bool {
				matches, _ := regexp.MatchString(tc.path, r.URL.Path)
				if matches {
					w.WriteHeader(tc.status)
				}
				return matches
			})
			var said string
			cfg := publish.CopyConfig{From: east.open("models/m"), To: to, Tag: "v1", ToTag: "v2", Warn: func(s string) { said += s }}
			if tc.signers != "a bundle" {
				checkLosesSignatures(t, cfg)
				cfg.AllowLostSignatures = true
			}
			mustCopy(t, cfg)
			odd.setFault(nil)
			checkSigners(t, to, image, tc.signers)
			if strings.Contains(said, "may lack signatures") != (tc.signers != "a bundle") {
				t.Errorf("the warnings are %q", said)
			}
		})
	}
}

// checkLosesSignatures expects a copy to fail before it writes its tag.
func checkLosesSignatures(t *testing.T, cfg publish.CopyConfig) {
	t.Helper()
	if _, err := publish.Copy(wait.Context(t), cfg); !errors.Is(err, publish.ErrLostSignatures) {
		t.Errorf("the copy ends with %v", err)
	}
	if _, err := cfg.To.Resolve(wait.Context(t), cfg.ToTag); err == nil {
		t.Errorf("the tag %s is written", cfg.ToTag)
	}
}

// TestTargetForgetsReferrer: a registry accepts the list of referrers, and does not keep it.
func TestTargetForgetsReferrer(t *testing.T) {
	t.Parallel()
	west := newRegistry(t)
	from, to, image := copiedModel(t, newRegistry(t), west)
	attach(t, from, image, "bundle")
	west.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case strings.Contains(r.URL.Path, "/referrers/"):
			w.WriteHeader(http.StatusNotFound)
		case r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, sigformat.ListTag(image.Digest)):
			w.WriteHeader(http.StatusCreated)
		default:
			return false
		}
		return true
	})
	checkLosesSignatures(t, publish.CopyConfig{From: from, To: west.open(to.Reference.Repository), Tag: "v1", ToTag: "v2"})
}

func TestCopyKeepsAttestations(t *testing.T) {
	t.Parallel()
	from, to, image := copiedModel(t, newRegistry(t), newRegistry(t))
	tag := sigformat.ListTag(image.Digest) + ".att"
	for _, repo := range []*registry.Repository{from, to} {
		m := ociManifest(pushBlob(t, repo, ocispec.MediaTypeImageConfig, []byte("{}")), nil)
		m.Layers = append(m.Layers, pushBlob(t, repo, "application/vnd.dsse.envelope.v1+json", []byte(repo.Name())))
		if err := repo.Tag(wait.Context(t), pushManifest(t, repo, m.MediaType, m), tag); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"})
		if m, err := to.GetManifest(wait.Context(t), tag); strings.Count(string(m.Content), "dsse.envelope") != 2 {
			t.Errorf("%s, %v", m.Content, err)
		}
	}
}

package signature_test

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

const hundredMB = 100_000_000

var (
	referrersAPI = "referrers/" + someImage.String()
	fallbackTag  = "manifests/sha256-" + someImage.Encoded()
	legacyTag    = fallbackTag + ".sig"
)

// looseRegistry serves what a real registry would not store, and counts what its client reads.
type looseRegistry struct {
	repo               *registry.Repository
	handlers           sync.Map // by the path below the repository
	requests, received atomic.Int64
}

type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

func newLooseRegistry(t testing.TB) *looseRegistry {
	l := &looseRegistry{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.requests.Add(1)
		if handler, ok := l.handlers.Load(strings.TrimPrefix(r.URL.Path, "/v2/model/")); ok {
			handler.(http.HandlerFunc)(w, r)
		} else {
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(server.Close)
	host := server.Listener.Addr().String()
	l.repo = must(registry.Open(host+"/model", registry.Config{
		PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential), Retry: registry.Retry{Tries: 1},
		Dial: func(ctx context.Context) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", host)
			return countedConn{conn, &l.received}, err
		},
	}))
	t.Cleanup(l.repo.Close)
	return l
}

func (l *looseRegistry) handle(path string, handler http.HandlerFunc) {
	l.handlers.Store(path, handler)
}

func (l *looseRegistry) put(path string, raw []byte) {
	l.handle(path, func(w http.ResponseWriter, _ *http.Request) { w.Write(raw) })
}

// flood answers with 100 MB, and does not announce them.
func (l *looseRegistry) flood(path string) {
	spaces := bytes.Repeat([]byte(" "), hundredMB/1000)
	l.handle(path, func(w http.ResponseWriter, _ *http.Request) {
		for range 1000 {
			w.Write(spaces)
		}
	})
}

// huge describes 100 MB as if they had size bytes.
func (l *looseRegistry) huge(mediaType string, size int64) ocispec.Descriptor {
	l.flood("blobs/" + otherImage.String())
	l.flood("manifests/" + otherImage.String())
	return ocispec.Descriptor{MediaType: mediaType, Digest: otherImage, Size: size}
}

func (l *looseRegistry) add(folder, mediaType string, raw []byte) ocispec.Descriptor {
	l.put(folder+digest.FromBytes(raw).String(), raw)
	return content.NewDescriptorFromBytes(mediaType, raw)
}

// referrer has the artifactType that cosign writes under the fallback tag.
func (l *looseRegistry) referrer(layers ...ocispec.Descriptor) ocispec.Descriptor {
	desc := l.add("manifests/", ocispec.MediaTypeImageManifest, manifestOf(layers...))
	desc.ArtifactType = ocispec.MediaTypeEmptyJSON
	return desc
}

func manifestOf(layers ...ocispec.Descriptor) []byte {
	return must(json.Marshal(ocispec.Manifest{MediaType: ocispec.MediaTypeImageManifest, Layers: layers}))
}

func indexOf(entries ...ocispec.Descriptor) []byte {
	return must(json.Marshal(ocispec.Index{MediaType: ocispec.MediaTypeImageIndex, Manifests: entries}))
}

func times(n int, desc ocispec.Descriptor) []ocispec.Descriptor {
	return slices.Repeat([]ocispec.Descriptor{desc}, n)
}

func (l *looseRegistry) endlessPages(page []byte) {
	l.handle(referrersAPI, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Link", "<"+r.URL.Path+`>; rel="next"`)
		w.Write(page)
	})
}

var floods = []struct {
	name, cause     string
	requests, bytes int64
	prepare         func(*looseRegistry)
}{
	{"10,000 referrers", "more than 100", 2, 3 << 20, func(l *looseRegistry) {
		l.put(referrersAPI, indexOf(times(10_000, l.referrer())...))
	}},
	{"10,000 under the fallback tag", "more than 100", 3, 3 << 20, func(l *looseRegistry) {
		l.put(fallbackTag, indexOf(times(10_000, l.referrer())...))
	}},
	{"10,000 legacy layers", "more than 100", 3, 3 << 20, func(l *looseRegistry) {
		l.put(legacyTag, manifestOf(times(10_000, l.huge(signaturetest.LegacyType, 1))...))
	}},
	{"300 layers of a referrer", "more than 100", 103, 1 << 20, func(l *looseRegistry) {
		var layers []ocispec.Descriptor
		for i := range 300 {
			layers = append(layers, l.add("blobs/", signaturetest.LegacyType, make([]byte, 1+i)))
		}
		l.put(referrersAPI, indexOf(l.referrer(layers...)))
	}},
	{"endless pages", "more than 100", 4, 1 << 20, func(l *looseRegistry) {
		l.endlessPages(indexOf(times(50, l.referrer())...))
	}},
	{"endless annotations", "too large", 9, 9 << 20, func(l *looseRegistry) {
		l.endlessPages(indexOf(ocispec.Descriptor{Annotations: map[string]string{"a": strings.Repeat("a", 1<<20)}}))
	}},
	{"100 MB list", "too large", 2, 5 << 20, func(l *looseRegistry) { l.flood(referrersAPI) }},
	{"100 MB fallback tag", "too large", 3, 5 << 20, func(l *looseRegistry) { l.flood(fallbackTag) }},
	{"100 MB legacy tag", "more than", 4, 5 << 20, func(l *looseRegistry) { l.flood(legacyTag) }},
	{"100 MB bundle", "more than 64 KiB", 4, 1 << 20, func(l *looseRegistry) {
		l.put(referrersAPI, indexOf(l.referrer(l.huge(signaturetest.BundleType, hundredMB))))
	}},
	{"100 MB legacy payload", "more than 64 KiB", 4, 1 << 20, func(l *looseRegistry) {
		l.put(legacyTag, manifestOf(l.huge(signaturetest.LegacyType, hundredMB)))
	}},
	{"100 MB bundle listed as small", "malformed", 5, 1 << 20, func(l *looseRegistry) {
		l.put(referrersAPI, indexOf(l.referrer(l.huge(signaturetest.BundleType, 1000))))
	}},
	{"100 manifests of 100 MB listed as small", "more than 4 damaged", 12, 40 << 20, func(l *looseRegistry) {
		l.put(referrersAPI, indexOf(times(100, l.huge(ocispec.MediaTypeImageManifest, 1000))...))
	}},
}

func TestFloodsOfSignatures(t *testing.T) {
	rule := ruleOf(t, signaturetest.NewKey(t))
	for _, tc := range floods {
		t.Run(tc.name, func(t *testing.T) {
			l := newLooseRegistry(t)
			tc.prepare(l)
			wantCause(t, gatherAndCheck(t, rule, l.repo, someImage), tc.cause)
			requests, received := l.requests.Load(), l.received.Load()
			if requests > tc.requests || received > tc.bytes {
				t.Errorf("%d requests and %d bytes, want at most %d and %d", requests, received, tc.requests, tc.bytes)
			}
		})
	}
}

func BenchmarkFloodsOfSignatures(b *testing.B) {
	rule := ruleOf(b, signaturetest.NewKey(b))
	for _, tc := range floods {
		b.Run(tc.name, func(b *testing.B) {
			l := newLooseRegistry(b)
			tc.prepare(l)
			b.ReportAllocs()
			for b.Loop() {
				wantCause(b, gatherAndCheck(b, rule, l.repo, someImage), tc.cause)
			}
			b.ReportMetric(float64(l.received.Load())/float64(b.N), "received-B/op")
		})
	}
}

func TestJunkHidesNoSignature(t *testing.T) {
	key := signaturetest.NewKey(t)
	img := &model.Image{Layers: []model.Layer{{Files: []model.TarFile{{Path: "model.sig", Size: hundredMB}}}}}
	for _, list := range []string{referrersAPI, fallbackTag} {
		l := newLooseRegistry(t)
		l.put(legacyTag, []byte("<html>"))
		l.put(list, indexOf(
			l.referrer(l.huge(signaturetest.BundleType, hundredMB)),
			l.referrer(l.huge("application/spdx+json", hundredMB)),
			l.referrer(l.huge(signaturetest.BundleType, -1)),
			l.referrer(ocispec.Descriptor{MediaType: signaturetest.BundleType, Digest: someImage, Size: 1}),
			l.referrer(),
			l.add("manifests/", ocispec.MediaTypeImageManifest, []byte("junk")),
			ocispec.Descriptor{Digest: "../x"},
			ocispec.Descriptor{Digest: someImage},
			l.referrer(l.add("blobs/", signaturetest.BundleType, key.Bundle(t, signStatement(someImage)))),
		))
		_, err := ruleOf(t, key).Check(someImage, must(signature.Gather(t.Context(), l.repo, someImage, img)))
		wantCause(t, err, "")
	}
}

func TestOutageIsNoMissingSignature(t *testing.T) {
	for i := range 4 {
		l := newLooseRegistry(t)
		blob := l.add("blobs/", signaturetest.BundleType, []byte("{}"))
		manifest := l.referrer(blob)
		l.put(referrersAPI, indexOf(manifest))
		path := []string{
			referrersAPI, legacyTag, "manifests/" + manifest.Digest.String(), "blobs/" + blob.Digest.String(),
		}[i]
		l.handle(path, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
		if _, err := signature.Gather(t.Context(), l.repo, someImage, nil); !registry.Unavailable(err) {
			t.Errorf("%s: got %v", path, err)
		}
	}
}

func TestStrayAnswersHideNoBundle(t *testing.T) {
	for _, status := range []int{400, 401, 403, 404} {
		l := newLooseRegistry(t)
		for _, path := range []string{referrersAPI, legacyTag} {
			l.handle(path, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		}
		if _, err := signature.Gather(t.Context(), l.repo, someImage, nil); (err != nil) != (status == 401 || status == 403) {
			t.Errorf("%d for both lists: %v", status, err)
		}
		l.put(referrersAPI, indexOf(l.referrer(l.add("blobs/", signaturetest.BundleType, []byte("{}")))))
		if e, err := signature.Gather(t.Context(), l.repo, someImage, nil); err != nil || len(e.Bundles) != 1 {
			t.Errorf("%d for the tag: %d bundles, %v", status, len(e.Bundles), err)
		}
	}
}

func FuzzManifests(f *testing.F) {
	l, rule := newLooseRegistry(f), ruleOf(f, signaturetest.NewKey(f))
	f.Add(manifestOf(l.add("blobs/", signaturetest.BundleType, []byte("{}"))))
	f.Add(manifestOf(l.add("blobs/", signaturetest.LegacyType, signaturetest.LegacyPayload(someImage))))
	f.Fuzz(func(t *testing.T, raw []byte) {
		desc := l.add("manifests/", ocispec.MediaTypeImageManifest, raw)
		defer l.handlers.Delete("manifests/" + desc.Digest.String())
		l.put(referrersAPI, indexOf(desc))
		l.put(legacyTag, raw)
		wantCause(t, gatherAndCheck(t, rule, l.repo, someImage), " ")
	})
}

func TestOneFormHidesNoOther(t *testing.T) {
	key, payload := signaturetest.NewKey(t), signaturetest.LegacyPayload(someImage)
	for _, path := range []string{referrersAPI, legacyTag} {
		for _, status := range []int{200, 403, 406, 429, 500} {
			l := newLooseRegistry(t)
			layer := l.add("blobs/", signaturetest.LegacyType, payload)
			layer.Annotations = map[string]string{"dev.cosignproject.cosign/signature": key.Signature(t, payload)}
			l.put(legacyTag, manifestOf(layer))
			l.put(referrersAPI, indexOf(l.referrer(layer)))
			flood := map[string][]byte{referrersAPI: indexOf(times(101, layer)...), legacyTag: manifestOf(times(101, layer)...)}
			l.handle(path, func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(status)
				w.Write(flood[path])
			})
			if e, err := ruleOf(t, key).Gather(t.Context(), l.repo, someImage, nil); err != nil || len(e.Legacy) != 1 {
				t.Errorf("%d for %s: %+v, %v", status, path, e, err)
			}
			_, err := ruleOf(t, signaturetest.NewKey(t)).Gather(t.Context(), l.repo, someImage, nil)
			if registry.Unavailable(err) != (status >= 429) {
				t.Errorf("%d for %s, with another key: %v", status, path, err)
			}
		}
	}
}

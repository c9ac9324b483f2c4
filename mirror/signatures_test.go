package mirror

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// signedRig has a private registry with the images v1 and v2. The cluster "one" needs v1.
type signedRig struct {
	*rig
	tracker fakeTracker
	key     *signaturetest.Key
	v1, v2  ocispec.Descriptor
	repo    *registry.Repository // of the signer, who needs no login
}

func newSignedRig(t testing.TB, change ...func(*Config)) *signedRig {
	s := &signedRig{tracker: make(fakeTracker), key: signaturetest.NewKey(t)}
	s.rig = newRig(t, append(change, func(c *Config) {
		c.Tracker = s.tracker
		c.Identify = func(r *http.Request) (certs.Identity, bool) {
			if r.Header.Get(asHeader) == "" {
				return certs.Identity{Role: certs.Node, Cluster: "one", Name: "n1"}, true
			}
			return identify(r)
		}
	})...)
	s.v1, s.v2, s.repo = s.pushTag("v1", "one"), s.pushTag("v2", "two"), s.open(repoName)
	s.private(func(r *http.Request, a string) bool {
		return r.UserAgent() != "shoal-mirror" || a == basic("alice", "secret") || a == basic("pod", "right")
	})
	s.desire()
	return s
}

func (s *signedRig) desire() {
	s.tracker.reply(s.t, wire.DesiredReply{Models: []wire.DesiredModel{{
		Name: "m", Cluster: "one", Reference: "reg.example.com/" + repoName + "@" + s.v1.Digest.String(),
		Login: &wire.Login{Username: "alice", Password: "secret"},
	}}})
}

// gather reads signatures through the mirror as a node does. pod may be nil.
func (s *signedRig) gather(image ocispec.Descriptor, pod *auth.Credential) (signature.Evidence, error) {
	through, err := registry.Open(strings.TrimPrefix(s.url, "http://")+"/"+repoName, registry.Config{
		PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential), Retry: registry.Retry{Tries: 1},
		Namespace: "reg.example.com", OnBehalf: pod,
	})
	if err != nil {
		return signature.Evidence{}, err
	}
	defer through.Close()
	return signature.Gather(wait.Context(s.t), through, image.Digest, nil)
}

func (s *signedRig) finds(image ocispec.Descriptor, pod *auth.Credential, bundles, legacy int) {
	s.t.Helper()
	e, err := s.gather(image, pod)
	if err != nil || len(e.Bundles) != bundles || len(e.Legacy) != legacy {
		s.t.Errorf("%d bundles and %d other signatures, want %d and %d: %v",
			len(e.Bundles), len(e.Legacy), bundles, legacy, err)
	}
}

func (s *signedRig) signBoth(image ocispec.Descriptor) {
	s.key.Sign(s.t, s.repo, image.Digest)
	s.key.SignLegacy(s.t, s.repo, image.Digest)
}

// pathsOf returns the requests for the signatures of signBoth, the lists last.
func (s *signedRig) pathsOf(image ocispec.Descriptor) []string {
	e, err := signature.Gather(wait.Context(s.t), s.repo, image.Digest, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	return []string{
		blobPath(digest.FromBytes(e.Bundles[0])), blobPath(digest.FromBytes(e.Legacy[0].Payload)),
		manifestPath(s.referrers(image)[0].Digest.String()), manifestPath(sigformat.Tag(image.Digest)),
		"/v2/" + repoName + "/referrers/" + image.Digest.String(),
	}
}

func (s *signedRig) referrers(image ocispec.Descriptor) []ocispec.Descriptor {
	list, err := s.repo.ListReferrers(wait.Context(s.t), image, 10)
	if err != nil {
		s.t.Fatal(err)
	}
	return list
}

// list replaces the referrers of v1.
func (s *signedRig) list(referrers []ocispec.Descriptor) {
	index := ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2},
		MediaType: ocispec.MediaTypeImageIndex, Manifests: referrers}
	raw, _ := json.Marshal(index)
	if _, err := oras.TagBytes(wait.Context(s.t), s.repo, index.MediaType, raw,
		sigformat.ListTag(s.v1.Digest)); err != nil {
		s.t.Fatal(err)
	}
	s.forgetAnswers()
}

func (s *signedRig) answers(want int, path string, header ...string) {
	s.t.Helper()
	if got := s.get(path, header...); got.status != want {
		s.t.Errorf("%s %q: %d %.300s, want %d", path, header, got.status, got.body, want)
	}
}

func TestNodesReadOnlyTheirSignatures(t *testing.T) {
	t.Parallel()
	s := newSignedRig(t)
	s.signBoth(s.v1)
	s.signBoth(s.v2)
	for _, path := range s.pathsOf(s.v1) { // as if another mirror had sent the lists
		s.answers(http.StatusOK, path)
		s.answers(http.StatusForbidden, path, asHeader, "cluster/other/node/n1")
	}
	for _, path := range s.pathsOf(s.v2) {
		s.answers(http.StatusForbidden, path)
	}
	s.answers(http.StatusNotFound, manifestPath(sigformat.ListTag(s.v1.Digest)+".att"))

	// Neither a list nor a referrer opens other content, and neither hides the good signatures.
	sbom, _ := s.push(100)
	weights, _ := s.push(mib)
	for d, kind := range map[digest.Digest]string{sbom: "text/spdx",
		weights: "application/vnd.dev.sigstore.bundle.v0.3+json"} {
		if _, err := oras.PackManifest(wait.Context(t), s.repo, oras.PackManifestVersion1_1, kind, oras.PackManifestOptions{
			Subject: &s.v1, Layers: []ocispec.Descriptor{{MediaType: kind, Digest: d, Size: 100}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	s.list(append(s.referrers(s.v1), s.v2))
	s.finds(s.v1, nil, 1, 1)
	s.answers(http.StatusForbidden, blobPath(sbom))
	s.answers(http.StatusNotFound, blobPath(weights))
	s.answers(http.StatusNotFound, manifestPath(s.v2.Digest.String()))

	s.tracker.reply(t, wire.DesiredReply{Registries: map[string][]string{"one": nil}})
	for _, path := range s.pathsOf(s.v1) {
		s.answers(http.StatusForbidden, path)
	}
}

func TestPodsReadSignaturesWithTheirLogin(t *testing.T) {
	t.Parallel()
	s := newSignedRig(t)
	right, wrong := &auth.Credential{Username: "pod", Password: "right"}, &auth.Credential{Username: "pod", Password: "no"}
	s.finds(s.v2, right, 0, 0)
	s.signBoth(s.v1)
	s.key.Sign(t, s.repo, s.v2.Digest)
	s.forgetAnswers()
	s.finds(s.v2, right, 1, 0)
	s.finds(s.v1, right, 1, 1)
	for _, pod := range []*auth.Credential{wrong, {}} {
		if _, err := s.gather(s.v1, pod); registry.StatusOf(err) != http.StatusForbidden {
			t.Errorf("%q: %v", pod.Password, err)
		}
	}
	s.setFault(nil) // a public image
	s.forgetAnswers()
	for _, pod := range []*auth.Credential{wrong, {}, nil} {
		s.finds(s.v2, pod, 1, 0)
	}
}

func TestLateSignaturesPassTheMirror(t *testing.T) {
	t.Parallel()
	s := newSignedRig(t, func(c *Config) { c.TagTTL = time.Nanosecond })
	for n := range 3 {
		s.finds(s.v1, nil, n, n)
		s.key = signaturetest.NewKey(t)
		s.signBoth(s.v1)
	}
}

func TestWaitingNodesShareSignatures(t *testing.T) {
	t.Parallel()
	s := newSignedRig(t)
	s.key.Sign(t, s.repo, s.v1.Digest)
	for _, pod := range []*auth.Credential{nil, {Username: "pod", Password: "right"}} {
		s.asked()
		var nodes sync.WaitGroup
		for range 20 {
			nodes.Go(func() {
				for range 10 {
					s.finds(s.v1, pod, 1, 0)
				}
			})
		}
		nodes.Wait()
		asked := len(s.asked())
		if t.Logf("200 nodes have caused %d requests", asked); asked >= 100 {
			t.Fail()
		}
	}
}

func TestSignaturesWhileUpstreamIsDown(t *testing.T) {
	t.Parallel()
	for bundles, form := range []string{"tag", "bundle"} {
		t.Run(form, func(t *testing.T) {
			s := newSignedRig(t)
			[]func(){
				func() { s.key.SignLegacy(t, s.repo, s.v1.Digest) }, func() { s.key.Sign(t, s.repo, s.v1.Digest) },
			}[bundles]()
			pinned := len(s.mirror.blobs.DesiredBlobs())
			s.finds(s.v1, nil, bundles, 1-bundles)
			if s.desire(); len(s.mirror.blobs.DesiredBlobs()) != pinned+1 {
				t.Error("the signature would be evicted before its model")
			}
			fail := func(status int) {
				s.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Status: status} })
				s.forgetAnswers()
			}
			fail(http.StatusBadGateway)
			s.finds(s.v1, nil, bundles, 1-bundles)
			for _, status := range []int{http.StatusForbidden, http.StatusBadGateway} {
				fail(status)
				if _, err := s.gather(s.v1, nil); err == nil {
					t.Errorf("status %d after a refusal: the signatures are served", status)
				}
			}
		})
	}
}

func TestMirrorRefusesFloodOfReferrers(t *testing.T) {
	t.Parallel()
	s := newSignedRig(t)
	s.list(slices.Repeat([]ocispec.Descriptor{s.v2}, 10_000))
	got := s.get("/v2/" + repoName + "/referrers/" + s.v1.Digest.String())
	if got.status != http.StatusUnprocessableEntity || !bytes.Contains(got.body, []byte("more than")) {
		t.Errorf("%d %.300s", got.status, got.body)
	}
	if _, err := s.gather(s.v1, nil); !errors.As(err, new(*signature.Refusal)) {
		t.Errorf("got %v", err)
	}
}

func TestSignaturesDespiteRefusedTag(t *testing.T) {
	t.Parallel()
	s := newSignedRig(t)
	s.key.Sign(t, s.repo, s.v1.Digest)
	for _, status := range []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden} {
		var askedAPI atomic.Bool
		s.setFault(func(r *http.Request) (f registryserver.Fault) {
			askedAPI.CompareAndSwap(false, strings.Contains(r.URL.Path, "/referrers/"))
			if strings.HasSuffix(r.URL.Path, ".sig") {
				f.Status = status
			}
			return f
		})
		s.forgetAnswers()
		if s.finds(s.v1, nil, 1, 0); !askedAPI.Load() {
			t.Error("the mirror has given up on the referrers API")
		}
	}
}

func TestPublicSignaturesWithoutImage(t *testing.T) {
	t.Parallel()
	s, absent := newSignedRig(t), digest.FromString("absent")
	s.pushTag(sigformat.Tag(absent), "signature")
	var passed atomic.Bool
	s.setFault(func(r *http.Request) registryserver.Fault {
		passed.CompareAndSwap(false, r.URL.RawQuery == "artifactType=a&last=b&n=1")
		return registryserver.Fault{}
	})
	referrers := "/v2/" + repoName + "/referrers/" + absent.String()
	s.answers(http.StatusOK, manifestPath(sigformat.Tag(absent)))
	s.answers(http.StatusOK, referrers)
	if s.answers(http.StatusOK, referrers+"?artifactType=a&last=b&n=1"); !passed.Load() {
		t.Error("upstream has not got the query")
	}
}

func TestMirrorSkipsLargeReferrers(t *testing.T) {
	t.Parallel()
	s := newSignedRig(t)
	var large []ocispec.Descriptor
	for i := range 8 {
		desc, err := oras.PackManifest(wait.Context(t), s.repo, oras.PackManifestVersion1_1, "text/spdx",
			oras.PackManifestOptions{ManifestAnnotations: map[string]string{"a": strings.Repeat("a", 128<<10+i)}})
		if err != nil {
			t.Fatal(err)
		}
		if desc.Annotations = nil; i > 0 {
			desc.Size = 500
		}
		large = append(large, desc)
	}
	s.list(large)
	s.setFault(func(r *http.Request) registryserver.Fault {
		for _, i := range []int{0, 6, 7} {
			if strings.HasSuffix(r.URL.Path, large[i].Digest.String()) {
				t.Errorf("referrer %d is read", i)
			}
		}
		return registryserver.Fault{}
	})
	for range 2 {
		s.answers(http.StatusForbidden, blobPath(digest.FromString("absent")))
	}
}

// BenchmarkSignatureThroughMirror reads a bundle from a private registry, for the first node and for later ones.
func BenchmarkSignatureThroughMirror(b *testing.B) {
	b.Run("first", func(b *testing.B) {
		s := newSignedRig(b)
		for b.Loop() {
			b.StopTimer()
			s.v1 = s.pushTag("v1", s.v1.Digest.String())
			s.key.Sign(b, s.repo, s.v1.Digest)
			s.desire()
			b.StartTimer()
			s.finds(s.v1, nil, 1, 0)
		}
	})
	b.Run("later", func(b *testing.B) {
		s := newSignedRig(b)
		s.key.Sign(b, s.repo, s.v1.Digest)
		s.finds(s.v1, nil, 1, 0)
		for b.Loop() {
			s.finds(s.v1, nil, 1, 0)
		}
	})
}

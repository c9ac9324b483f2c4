package hub

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// of returns the object with which a namespace names the site's model.
func (s *site) of(namespace, secret string) *v1alpha1.ModelDistribution {
	md := s.named(modeluse.HuggingFace)
	md.Namespace = namespace
	sources.SetSecretName(&md.Spec.ModelSource, secret)
	return md
}

// hasSent checks how many whole copies of the weights the source has sent.
func (s *site) hasSent(copies int64) {
	s.t.Helper()
	const probes = 8 << 10 // each packing checks the first KiB of a file
	if sent := s.source.Sent(siteWeights); sent < copies*weightsSize || sent > copies*weightsSize+probes {
		s.t.Fatalf("the source has sent %d bytes of %d, want %d copies", sent, weightsSize, copies)
	}
}

// getsNothing checks that a namespace has neither an image nor a layer, and hears nothing of other namespaces.
func (s *site) getsNothing(from *v1alpha1.ModelDistribution, says string) {
	s.t.Helper()
	md := s.create(from)
	for range 3 {
		s.step(md)
	}
	if s.refuses(md, says); md.Status.Packing != nil && md.Status.Packing.ReusedBytes > 0 {
		s.t.Fatalf("it has got layers: %+v", md.Status.Packing)
	}
	for _, word := range []string{"first", "already"} {
		if text := fmt.Sprint(md.Status.Conditions, md.Status.Warnings, md.Status.Draft); strings.Contains(text, word) {
			s.t.Fatalf("the status tells of another namespace: %s", text)
		}
	}
}

func TestSecondNamespaceBorrows(t *testing.T) {
	s := newSite(t)
	commit := s.commit("a")
	first := s.apply(s.of("first", ""))
	s.restart()
	s.leaveRoom(weightsSize / 2)
	second, person := s.apply(s.of("second", "valid")), s.version(modeluse.HuggingFace)
	s.has(second, commit, "")
	s.has(s.apply(person), commit, "")
	if s.hasSent(1); second.Status.Digest != first.Status.Digest || second.Status.Packing.DoneBytes != 0 {
		t.Errorf("the second namespace has read layers, or has another image: %+v", second.Status)
	}

	s.leavesNothing(first)
	s.stores(second, second.Status.Digest, true)
	third := s.apply(s.of("third", ""))
	s.has(third, commit, "")
	s.hasSent(1)

	for _, md := range s.all() {
		s.delete(&md)
	}
	var left corev1.ConfigMapList
	if must(t, s.client.List(t.Context(), &left)); len(left.Items) > 0 {
		t.Errorf("the catalog stays: %v", left.Items)
	}
}

func (s *site) all() []v1alpha1.ModelDistribution {
	all, err := s.listDistributions(s.t.Context())
	must(s.t, err)
	return all
}

// TestNamespacesAtOnce: one reads the source, and the other waits for it.
func TestNamespacesAtOnce(t *testing.T) {
	s := newSite(t)
	commit, gate := s.commit("a"), make(chan struct{})
	release := sync.OnceFunc(func() { close(gate) })
	defer release()
	s.fault.Store(new(func(r *http.Request) faults.Fault { return faults.Fault{At: weightsSize - 1, Wait: gate}.InFile(r) }))
	both := []*v1alpha1.ModelDistribution{s.create(s.of("first", "")), s.create(s.of("second", ""))}
	wait.For(t, "a packing that waits", func() (waits bool) {
		for _, md := range both {
			_, err := s.Reconcile(t.Context(), ctrl.Request{NamespacedName: client.ObjectKeyFromObject(md)})
			must(t, err)
			waits = waits || strings.Contains(s.packs.state(packKey(md)).Progress.WaitsFor, "being packed already")
		}
		return waits
	})
	release()
	for _, md := range both {
		s.settle(md)
		s.has(md, commit, "")
	}
	s.hasSent(1)
}

// TestBorrowingNeedsAccess: the list of a gated model is public, and has its checksums.
func TestBorrowingNeedsAccess(t *testing.T) {
	s := newSite(t)
	commit := s.commit("a")
	s.source.Restrict(siteModel, modelhubtest.Gated)
	s.apply(s.of("first", "valid"))
	s.getsNothing(s.of("no-token", ""), "gated")
	s.getsNothing(s.of("old-token", "revoked"), "token")
	s.has(s.apply(s.of("allowed", "valid")), commit, "")
	s.hasSent(1)

	s.fails(http.StatusServiceUnavailable)
	s.getsNothing(s.of("outage", ""), "try again later")
}

// TestChecksumIsNoAccess: another repository, and another endpoint with the same names, list the weights' checksum.
func TestChecksumIsNoAccess(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	s.source.Restrict(siteModel, modelhubtest.Gated)
	s.apply(s.of("first", "valid"))
	weights := bytes.Repeat([]byte("a"), weightsSize)
	guess := map[string][]byte{siteWeights: make([]byte, weightsSize), "notes.txt": []byte("notes")}

	s.source.Commit("Acme/Liar", guess)
	s.source.Mislabel("Acme/Liar", siteWeights, weights)
	liar := s.version(modeluse.HuggingFace)
	liar.Spec.ModelSource.HuggingFace.Model = "Acme/Liar"
	s.getsNothing(liar, "damaged at its source")

	// The same content gives the same commit, and the endpoint then sends other bytes.
	own := modelhubtest.Start(modelhubtest.Config{Faults: func(*http.Request) faults.Fault { return faults.Fault{At: weightsSize - 1, Flip: true} }})
	t.Cleanup(own.Close)
	if commit := own.Commit(siteModel, map[string][]byte{siteWeights: weights, "notes.txt": []byte("notes")}); commit != s.all()[0].Status.Revision {
		t.Fatalf("the endpoint has the commit %s", commit)
	}
	liar = s.of("own-hub", "")
	liar.Spec.ModelSource.HuggingFace.Endpoint = v1alpha1.Endpoint(own.HuggingFace)
	s.getsNothing(liar, "damaged at its source")
}

func TestBorrowingWhileTheSourceIsDown(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	s.apply(s.of("earlier", ""))
	seen := s.commit("b")
	first := s.apply(s.of("first", ""))
	s.commit("c")
	s.restart()
	for i, status := range []int{http.StatusServiceUnavailable, http.StatusTooManyRequests} {
		s.fails(status)
		md := s.apply(s.of(fmt.Sprint("team-", i), ""))
		if s.has(md, seen, "the source is down, so the model has the commit "+seen); md.Status.Digest != first.Status.Digest {
			t.Errorf("the image is %s", md.Status.Digest)
		}
	}

	s.fails(http.StatusBadGateway)
	limited := s.of("limited", "")
	limited.Spec.MaxBytes = new(int64)
	if md := s.apply(limited); isPacked(md) || md.Status.NeededBytes != weightsSize+5 {
		t.Errorf("the limit of the namespace does not hold: %+v", md.Status)
	}
	other := s.version(modeluse.HuggingFace)
	other.Spec.ModelSource.Exclude = []v1alpha1.Glob{"notes.txt"}
	s.getsNothing(other, "try again later")
}

// TestRefusalEndsLending: a model that has become private is not lent in the next outage, whoever has met the refusal.
func TestRefusalEndsLending(t *testing.T) {
	for name, meet := range map[string]func(*site){
		"401": func(s *site) {
			s.source.Restrict(siteModel, modelhubtest.Private)
			s.getsNothing(s.of("second", ""), "private")
		},
		"403": func(s *site) { s.fails(http.StatusForbidden); s.getsNothing(s.of("second", ""), "refused") },
		"404": func(s *site) { s.fails(http.StatusNotFound); s.getsNothing(s.of("second", ""), "no such model") },
		"gated": func(s *site) {
			s.source.Restrict(siteModel, modelhubtest.Gated)
			s.getsNothing(s.of("second", ""), "gated")
		},
		"a namespace with a token": func(s *site) {
			s.source.Restrict(siteModel, modelhubtest.Private)
			s.apply(s.of("second", "valid"))
		},
		"a refresh": func(s *site) {
			s.source.Restrict(siteModel, modelhubtest.Private)
			s.annotate(&s.all()[0], v1alpha1.RefreshAnnotation, "1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.commit("a")
			s.apply(s.of("first", ""))
			meet(s)
			s.restart()
			s.fails(http.StatusServiceUnavailable)
			s.getsNothing(s.of("third", ""), "try again later")
		})
	}
}

// TestMistakeDoesNotEndLending: the source's answer to a wrong branch says nothing about the model.
func TestMistakeDoesNotEndLending(t *testing.T) {
	s := newSite(t)
	commit := s.commit("a")
	s.apply(s.of("first", ""))
	typo := s.version(modeluse.HuggingFace)
	typo.Spec.ModelSource.HuggingFace.Revision = "mian"
	s.getsNothing(typo, "no branch")
	s.fails(http.StatusServiceUnavailable)
	s.has(s.apply(s.of("third", "")), commit, "the source is down")
}

// TestImageWithoutProofIsChecked: the last release has packed it, and a user may have written its status.
func TestImageWithoutProofIsChecked(t *testing.T) {
	s := newSite(t)
	commit := s.commit("a")
	s.packer.Catalog = nil
	first := s.apply(s.of("first", ""))
	s.restart()
	s.settle(first)
	s.fails(http.StatusServiceUnavailable)
	s.getsNothing(s.of("outage", ""), "try again later")
	s.fails(0)
	second := s.apply(s.of("second", ""))
	if s.has(second, commit, ""); second.Status.Packing.DoneBytes < weightsSize {
		t.Errorf("the layers were not read: %+v", second.Status.Packing)
	}
	if third := s.apply(s.of("third", "")); third.Status.Packing.DoneBytes != 0 {
		t.Errorf("the checked layers were read again: %+v", third.Status.Packing)
	}
	s.hasSent(1)
}

// TestRefreshedModelIsLent: layers of the image before are as good as new ones.
func TestRefreshedModelIsLent(t *testing.T) {
	s := newSite(t)
	weights := make([]byte, 20<<20) // in a layer of their own
	_, _ = io.ReadFull(rand.Reader, weights)
	s.source.Commit(siteModel, map[string][]byte{siteWeights: weights, "notes.txt": []byte("old")})
	first := s.apply(s.of("first", ""))
	commit := s.source.Commit(siteModel, map[string][]byte{siteWeights: weights, "notes.txt": []byte("new")})
	if s.annotate(first, v1alpha1.RefreshAnnotation, "1"); first.Status.Packing.ReusedBytes == 0 {
		t.Fatalf("%+v", first.Status)
	}
	s.fails(http.StatusServiceUnavailable)
	s.has(s.apply(s.of("second", "")), commit, "the source is down")
}

// TestPushedLayerIsNoProof: a packing reuses a layer that a user has pushed, and only its own namespace believes it.
func TestPushedLayerIsNoProof(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md := s.of("first", "")
	source, err := s.open(t.Context(), &md.Spec.ModelSource, sources.Scope{})
	must(t, err)
	_, err = publish.Pack(t.Context(), publish.PackConfig{Source: source, Target: s.store(md).Repo, Tag: "pushed"})
	must(t, err)
	if first := s.apply(md); first.Status.Packing.DoneBytes != 0 {
		t.Fatalf("the layer was not reused: %+v", first.Status.Packing)
	}
	if second := s.apply(s.of("second", "")); second.Status.Packing.DoneBytes < weightsSize {
		t.Errorf("the second namespace has not checked the layer: %+v", second.Status.Packing)
	}
}

// TestSharedLayerIsRepaired: the other namespace has the same blob, so borrowing it would repair nothing.
func TestSharedLayerIsRepaired(t *testing.T) {
	s := newSite(t)
	commit := s.commit("a")
	s.apply(s.of("first", ""))
	blobs, err := filepath.Glob(filepath.Join(s.dir, "docker/registry/v2/blobs/sha256/*/*/data"))
	must(t, err)
	for _, blob := range blobs {
		if info, err := os.Stat(blob); err == nil && info.Size() > weightsSize {
			must(t, os.Remove(blob))
		}
	}
	s.has(s.apply(s.of("second", "")), commit, "")
	s.hasSent(2)
}

package hub

import (
	"bytes"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

type objectOf func(*site, modeluse.Kind) *v1alpha1.ModelDistribution

func forBothKinds(t *testing.T, test func(s *site, inGit *v1alpha1.ModelDistribution)) {
	for name, object := range map[string]objectOf{"version": (*site).version, "name": (*site).named} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			test(s, object(s, modeluse.HuggingFace))
		})
	}
}

// TestAdoption: each new cluster gets the first image without weights from the source.
func TestAdoption(t *testing.T) {
	forBothKinds(t, func(s *site, inGit *v1alpha1.ModelDistribution) {
		first := s.commit("a")
		image, sent := s.apply(inGit).Status.Digest, s.source.Sent(siteWeights)
		rebuild := func(warning string) {
			s.t.Helper()
			s.loseCluster()
			md := s.apply(inGit)
			if s.has(md, first, warning); md.Status.Digest != image || s.source.Sent(siteWeights) != sent {
				s.t.Fatalf("the image is %s, and the source has sent %d bytes", md.Status.Digest, s.source.Sent(siteWeights)-sent)
			}
		}
		rebuild("")
		rebuild("its revision was " + first + ", and is " + s.commit("b"))
		s.source.Restrict(siteModel, modelhubtest.Private)
		rebuild("its source cannot be read")

		s.loseCluster()
		inGit.Spec.MaxBytes = new(int64(weightsSize))
		s.refuses(s.apply(inGit), "spec.maxBytes")
	})
}

// TestDamagedImageIsNotAdopted: the recorded commit is packed again instead.
func TestDamagedImageIsNotAdopted(t *testing.T) {
	forBothKinds(t, func(s *site, inGit *v1alpha1.ModelDistribution) {
		s.commit("a")
		before := s.apply(inGit)
		packed, err := model.Resolve(s.t.Context(), s.store(before).Repo, before.Status.Digest)
		must(s.t, err)
		s.commit("b")
		for _, lost := range []digest.Digest{packed.Layers[0].Digest, packed.Table.Digest} {
			files, _ := filepath.Glob(s.dir + "/docker/registry/v2/blobs/sha256/*/" + lost.Encoded() + "/data")
			must(s.t, os.Remove(files[0]))
			s.loseCluster()
			md := s.apply(inGit)
			if _, err := os.Stat(files[0]); err != nil || md.Status.Digest != before.Status.Digest {
				s.t.Fatalf("%v: %+v", err, md.Status)
			}
		}
	})
}

// TestRecordAfterUpgrade: a packed model without a record gets one.
func TestRecordAfterUpgrade(t *testing.T) {
	s := newSite(t)
	first, inGit := s.commit("a"), s.version(modeluse.HuggingFace)
	md := s.apply(inGit)
	must(t, s.store(md).Remove(t.Context()))
	s.commit("b")
	s.restart()
	s.settle(md)
	s.loseCluster()
	inGit.Spec.ModelSource.HuggingFace.Revision = v1alpha1.Revision(first)
	s.source.Squash(siteModel)
	s.has(s.apply(inGit), first, "cannot be read")
}

func TestDeleteAndApplyAgain(t *testing.T) {
	s := newSite(t)
	first, inGit := s.commit("a"), s.version(modeluse.HuggingFace)
	md := s.apply(inGit)
	s.deleteAndLose(md)
	second := s.commit("b")
	md = s.apply(inGit)
	s.has(md, first, "differs now")

	s.loseCluster()
	inGit.Spec.ReplaceTag, inGit.Spec.DeletionPolicy = true, v1alpha1.DeletionDelete
	md = s.apply(inGit)
	s.has(md, second, "")
	s.leavesNothing(md)

	md = s.apply(s.version(modeluse.S3))
	s.deleteAndLose(md)
	s.commit("c")
	s.refuses(s.apply(s.version(modeluse.S3)), "this version was the image "+md.Status.Digest)
}

// TestDeletedNameIsNotAdopted: that holds even if the hub had no chance to delete anything.
func TestDeletedNameIsNotAdopted(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md := s.apply(s.named(modeluse.HuggingFace))
	md.Finalizers = nil
	must(t, s.client.Update(t.Context(), md))
	s.delete(md)
	second := s.commit("b")
	s.has(s.apply(s.named(modeluse.HuggingFace)), second, "")
}

// TestUnadoptedImageStays: an object that never saw the record does not delete a lost cluster's image.
func TestUnadoptedImageStays(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md := s.apply(s.named(modeluse.HuggingFace))
	s.loseCluster()
	paused := s.named(modeluse.HuggingFace)
	paused.Spec.Paused = true
	s.delete(s.apply(paused))
	s.stores(md, md.Status.Digest, true)
}

// TestRestoredObject: a backup has the revision, also after image and record have gone.
func TestRestoredObject(t *testing.T) {
	forBothKinds(t, func(s *site, inGit *v1alpha1.ModelDistribution) {
		first := s.commit("a")
		inGit.Spec.DeletionPolicy = v1alpha1.DeletionDelete
		backup := s.apply(inGit)
		s.annotate(backup, v1alpha1.RefreshAnnotation, "done") // it must not run again
		s.leavesNothing(backup)
		s.commit("b")
		if md := s.apply(backup); md.Status.Revision != first || md.Status.Digest != backup.Status.Digest {
			s.t.Fatalf("%+v", md.Status)
		}
	})
}

// forge gives the object of a new cluster the image of another one, with a record that fits its spec.
func (s *site) forge(victim, other *v1alpha1.ModelDistribution, revision string) {
	forged := victim.DeepCopy()
	forged.Status = other.Status
	r := record.Of(forged)
	r.Image.Revision, r.Cluster = revision, "lost"
	must(s.t, s.store(victim).Write(s.t.Context(), r))
}

// TestForgedRecord: an image is not adopted if the patterns or the source contradict its record.
func TestForgedRecord(t *testing.T) {
	tier.Slow(t)
	forBothKinds(t, func(s *site, inGit *v1alpha1.ModelDistribution) {
		s.commit("e")
		other := s.version(modeluse.HuggingFace)
		other.Name, other.Spec.ModelVersion = "other", "other"
		other = s.apply(other)
		good := s.commit("a")
		// A version then gets the present files. A name needs a person for that.
		appliesWith := func(text string) *v1alpha1.ModelDistribution {
			md := s.apply(inGit)
			if modeluse.IsGenerated(md) {
				s.refuses(md, text)
				s.annotate(md, v1alpha1.RefreshAnnotation, "1")
				text = ""
			}
			s.has(md, good, text)
			return md
		}
		s.forge(inGit, other, good)
		s.deleteAndLose(appliesWith("has other files than the revision"))

		inGit.Spec.ModelSource.Exclude = []v1alpha1.Glob{"*.txt"}
		s.forge(inGit, other, "gone")
		appliesWith("which the patterns leave out")
	})
}

// TestHubSignsNoRecordedCommit: the commit may be that of a pull request. That holds for an adopted
// image, and for one that the hub has packed from it.
func TestHubSignsNoRecordedCommit(t *testing.T) {
	tier.Slow(t)
	forBothKinds(t, func(s *site, inGit *v1alpha1.ModelDistribution) {
		evil := s.commit("e")
		s.apply(inGit)
		key, err := signature.LoadSigner([]byte(signaturetest.NewKey(s.t).Private), nil)
		must(s.t, err)
		s.cfg.Signing = &Signing{Key: key, Namespaces: []string{"prod"}, Sources: []string{"hf://Acme/* endpoint=" + s.source.HuggingFace}}
		s.commit("a")
		s.loseCluster()
		md := s.apply(inGit)
		s.hasSignatures(md, evil, 0)

		s.deleteAndLose(md)
		s.forge(inGit, md, evil)
		md = s.apply(inGit)
		s.hasSignatures(md, evil, 0)

		s.source.Tag(siteModel, "main", evil)
		s.annotate(md, v1alpha1.SignedAtAnnotation, "now")
		s.hasSignatures(md, evil, 1)
	})
}

func (s *site) hasSignatures(md *v1alpha1.ModelDistribution, revision string, want int) {
	s.t.Helper()
	found, err := signature.Gather(s.t.Context(), s.store(md).Repo, digest.Digest(md.Status.Digest), nil)
	if got := len(found.Bundles) + len(found.Legacy); got != want || err != nil || md.Status.Revision != revision {
		s.t.Fatalf("want %s with %d signatures, got %d: %v\n%+v", revision, want, got, err, md.Status)
	}
}

// TestRecordOfAnotherNamespace: in a shared repository, neither its record nor a copy of its
// annotation replaces the login for the source.
func TestRecordOfAnotherNamespace(t *testing.T) {
	s, shared := newSite(t), newSigningHub(t, "")
	first, inGit := s.commit("a"), s.version(modeluse.HuggingFace)
	inGit.Spec.Targets.Registries = shared.md.Spec.Targets.Registries[1:]
	intruder := s.apply(inGit)
	s.source.Restrict(siteModel, modelhubtest.Private)
	intruder.Namespace = "other"
	s.refuses(s.apply(intruder), "private")

	s.loseCluster() // its own namespace finds it, also behind a new registry
	inGit.Spec.Targets.Registries = shared.md.Spec.Targets.Registries
	if md := s.apply(inGit); md.Status.Revision != first || md.Status.Summary.Registries != "2/2" {
		t.Fatalf("%+v", md.Status)
	}
}

// otherHub starts a second model hub that has the model with other weights, and lets a copy of md name it.
func (s *site) otherHub(md *v1alpha1.ModelDistribution) (_ *v1alpha1.ModelDistribution, commit string) {
	hub := modelhubtest.Start(modelhubtest.Config{})
	s.t.Cleanup(hub.Close)
	md = md.DeepCopy()
	md.Spec.ModelSource.HuggingFace.Endpoint = v1alpha1.Endpoint(hub.HuggingFace)
	files := map[string][]byte{siteWeights: bytes.Repeat([]byte("p"), weightsSize), "notes.txt": []byte("notes")}
	hub.Commit(siteModel, files) // the first commits of all imitations have the same name
	return md, hub.Squash(siteModel)
}

// TestRecordOfOtherEndpoint: a version does not get the weights of a hub that its spec does not name.
// Both remedies of the refusal work.
func TestRecordOfOtherEndpoint(t *testing.T) {
	s := newSite(t)
	first, inGit := s.commit("a"), s.version(modeluse.HuggingFace)
	backup := s.apply(inGit)
	corrected, second := s.otherHub(inGit)
	restored, _ := s.otherHub(backup)
	edited := restored.DeepCopy() // its endpoint was changed before the backup
	edited.Annotations[v1alpha1.RecordAnnotation] = record.Of(edited).String()
	silent := inGit.DeepCopy()
	silent.Spec.ModelSource.HuggingFace.Endpoint += "/nothing"
	for _, md := range []*v1alpha1.ModelDistribution{corrected, restored, edited, silent} {
		s.loseCluster()
		s.refuses(s.apply(md), "from the endpoint \""+s.source.HuggingFace)
	}
	s.loseCluster()
	s.has(s.apply(inGit), first, "")
	s.loseCluster()
	corrected.Spec.ReplaceTag = true
	s.has(s.apply(corrected), second, "")
}

// TestNameAtOtherEndpoint: Pods get the files of the hub that the operator has named, but only after a refresh.
func TestNameAtOtherEndpoint(t *testing.T) {
	s := newSite(t)
	first, inGit := s.commit("a"), s.named(modeluse.HuggingFace)
	s.apply(inGit)
	s.loseCluster()
	corrected, second := s.otherHub(inGit)
	s.needsRefresh(s.apply(corrected), first, second)
}

// TestRecordAtMirror: another endpoint with the recorded commit gives the same image.
func TestRecordAtMirror(t *testing.T) {
	forBothKinds(t, func(s *site, inGit *v1alpha1.ModelDistribution) {
		s.commit("a")
		before := s.apply(inGit)
		s.commit("b")
		s.loseCluster()
		hub, err := url.Parse(s.source.HuggingFace)
		must(s.t, err)
		mirror := httptest.NewServer(httputil.NewSingleHostReverseProxy(hub))
		defer mirror.Close()
		inGit.Spec.ModelSource.HuggingFace.Endpoint = v1alpha1.Endpoint(mirror.URL)
		if md := s.apply(inGit); md.Status.Digest != before.Status.Digest || md.Status.Revision != before.Status.Revision {
			s.t.Errorf("%+v", md.Status)
		}
	})
}

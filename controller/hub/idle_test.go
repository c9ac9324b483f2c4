package hub

import (
	"fmt"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// signedName returns a packed name with a signature of each form.
func (s *site) signedName() *v1alpha1.ModelDistribution {
	md, key := s.apply(s.named(modeluse.HuggingFace)), signaturetest.NewKey(s.t)
	key.Sign(s.t, s.store(md).Repo, digest.Digest(md.Status.Digest))
	key.SignLegacy(s.t, s.store(md).Repo, digest.Digest(md.Status.Digest))
	return md
}

func (s *site) frees(md *v1alpha1.ModelDistribution, why string) {
	s.t.Helper()
	image := md.Status.Digest
	if s.annotate(md, v1alpha1.IdleAnnotation, why); md.Status.Phase != v1alpha1.PhaseIdle || md.Status.Bytes != 0 {
		s.t.Fatalf("%+v", md.Status)
	}
	s.stores(md, image, false)
}

func (s *site) wakes(md *v1alpha1.ModelDistribution) { s.annotate(md, v1alpha1.IdleAnnotation, "") }

func TestIdleModel(t *testing.T) {
	s := newSite(t)
	first := s.commit("a")
	md := s.signedName()
	s.commit("b")
	s.frees(md, v1alpha1.IdleUnused)
	s.restart()
	s.settle(md)
	s.source.Restrict(siteModel, modelhubtest.Gated) // that is no reason for other files
	s.wakes(md)
	s.refuses(md, "gated")
	s.source.Restrict(siteModel, modelhubtest.Public)
	s.settle(md)
	s.has(md, first, "")
	s.hasSignatures(md, first, 2)

	s.frees(md, v1alpha1.IdleUnused)
	s.loseCluster()
	md = s.apply(s.named(modeluse.HuggingFace))
	s.hasSignatures(md, first, 2)

	s.frees(md, v1alpha1.IdleUnused)
	s.source.Squash(siteModel)
	s.wakes(md)
	s.has(md, md.Status.Revision, "the files have changed: the source no longer has those of the revision "+first)
	s.frees(md, v1alpha1.IdleUnused)
	s.leavesNothing(md)
}

// TestPodAtEachIdleStep: a Pod arrives, and the hub restarts, while the model is being freed.
func TestPodAtEachIdleStep(t *testing.T) {
	tier.Slow(t)
	for steps := range 4 {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			s := newSite(t)
			first := s.commit("a")
			md := s.signedName()
			s.commit("b")
			md.Annotations[v1alpha1.IdleAnnotation] = v1alpha1.IdleUnused
			must(t, s.client.Update(t.Context(), md))
			for range steps {
				s.step(md)
			}
			s.restart()
			s.wakes(md)
			s.stores(md, md.Status.Digest, true)
			s.hasSignatures(md, first, 2)
		})
	}
}

func TestLastCopyIsNotFreed(t *testing.T) {
	for why, change := range map[string]func(*site, *v1alpha1.ModelDistribution){
		"no branch, tag or commit": func(s *site, _ *v1alpha1.ModelDistribution) { s.source.Squash(siteModel) },
		"gated":                    func(s *site, _ *v1alpha1.ModelDistribution) { s.source.Restrict(siteModel, modelhubtest.Gated) },
		"preloaded": func(_ *site, md *v1alpha1.ModelDistribution) {
			md.Spec.Targets.Clusters.PreloadConfig = &v1alpha1.PreloadConfig{}
		},
	} {
		t.Run(why, func(t *testing.T) {
			s := newSite(t)
			s.commit("a")
			second := s.commit("b")
			md := s.apply(s.named(modeluse.HuggingFace))
			change(s, md)
			if s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleRoomNeeded); !strings.Contains(md.Status.NotFreed, why) {
				t.Errorf("%+v", md.Status)
			}
			s.has(md, second, "")
		})
	}
}

func TestIdleBucket(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md, first := s.apply(s.named(modeluse.S3)), s.bucket.Revision()
	s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleUnused)
	s.has(md, first, "")
	s.frees(md, v1alpha1.IdleRoomNeeded)
	s.wakes(md)
	s.has(md, first, "")

	s.room.Store(weightsSize / 2)
	other := s.version(modeluse.HuggingFace)
	other.Namespace = "other"
	s.refuses(s.apply(other), "there is room for")
	s.frees(md, v1alpha1.IdleUnused)
	s.room.Store(1 << 30)

	s.commit("b")
	s.wakes(md)
	second := s.bucket.Revision()
	s.commit("c")
	s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleRoomNeeded)
	s.has(md, second, "the files have changed")
}

// TestRefreshWhileIdle: the name moves at once, and nothing is packed before the next Pod.
func TestRefreshWhileIdle(t *testing.T) {
	s := newSite(t)
	first := s.commit("a")
	md := s.signedName()
	s.frees(md, v1alpha1.IdleUnused)
	second := s.commit("b")
	for _, step := range [][2]string{{"1", second}, {"undo-2", first}, {"3", second}} {
		if s.annotate(md, v1alpha1.RefreshAnnotation, step[0]); md.Status.Revision != step[1] || md.Status.Phase != v1alpha1.PhaseIdle {
			t.Fatalf("after %s: %+v", step[0], md.Status)
		}
	}
	s.commit("c")
	s.wakes(md)
	s.has(md, second, "")
	s.annotate(md, v1alpha1.RefreshAnnotation, "undo-4")
	s.hasSignatures(md, first, 2)
	s.leavesNothing(md)
}

package hub

import (
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// sibling returns the object of an annotation that leaves files out.
func (s *site) sibling(exclude string) *v1alpha1.ModelDistribution {
	m := modeluse.Model{Kind: modeluse.HuggingFace, Name: siteModel, Exclude: []string{exclude}}
	md := s.named(m.Kind)
	md.Name, md.Spec = m.ClaimName(), m.Spec("hub", s.source.HuggingFace)
	return md
}

func TestSiblingsGetOneCommit(t *testing.T) {
	s := newSite(t)
	first := s.commit("a")
	worker := s.apply(s.named(modeluse.HuggingFace))
	second := s.commit("b")
	s.restart()
	frontend := s.apply(s.sibling("notes.txt"))
	s.has(frontend, first, "")

	otherTeam := s.sibling("notes.txt")
	otherTeam.Namespace = "test"
	s.has(s.apply(otherTeam), second, "")
	s.has(s.apply(s.version(modeluse.HuggingFace)), second, "")

	s.frees(worker)
	s.frees(frontend)
	s.has(s.apply(s.sibling("*.txt")), first, "")
}

func TestSiblingOfADraft(t *testing.T) {
	s, from, commit := newDraftSite(t, modeluse.HuggingFace)
	s.drafting(from)
	s.commit("b")
	s.has(s.apply(s.sibling("notes.txt")), commit, "")
}

func TestSiblingsCommitIsLost(t *testing.T) {
	s := newSite(t)
	first := s.commit("a")
	s.apply(s.named(modeluse.HuggingFace))
	s.commit("b")
	present := s.source.Squash(siteModel)
	s.needsRefresh(s.apply(s.sibling("notes.txt")), first, present)
}

// TestSiblingOvertakesPacking: a small sibling resolves the branch later than a large one, and is done first.
func TestSiblingOvertakesPacking(t *testing.T) {
	s := newSite(t)
	var packed packResult
	packed.Revision = s.commit("a")
	worker := s.create(s.named(modeluse.HuggingFace))
	second := s.commit("b")
	s.apply(s.sibling("notes.txt"))
	result, err := packRun{reconciler: s.reconciler, md: worker}.unlessSiblingDiffers(t.Context(), packed)
	if err != nil || result.found == nil || result.found.Image.Revision != second {
		t.Errorf("got %+v, %v", result, err)
	}
}

// TestSameNameOnAnotherHub: that is another repository, which lacks the first one's commit.
func TestSameNameOnAnotherHub(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	s.apply(s.named(modeluse.HuggingFace))
	own := modelhubtest.Start(modelhubtest.Config{})
	t.Cleanup(own.Close)
	commit := own.Commit(siteModel, map[string][]byte{"notes.txt": []byte("of the company")})
	m := modeluse.Model{Kind: modeluse.HuggingFace, Name: siteModel, Endpoint: own.HuggingFace}
	md := s.named(m.Kind)
	md.Name, md.Spec = m.ClaimName(), m.Spec("hub", "")
	found, err := packRun{reconciler: s.reconciler, md: s.create(md)}.recordOfSibling(t.Context())
	if found != nil || err != nil {
		t.Errorf("instead of %s, it gets %+v: %v", commit, found, err)
	}
}

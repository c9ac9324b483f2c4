package hub

import (
	"bytes"
	"net/http"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestAllowIncompleteIsNotInherited: the draft and the image of a model with the option serve no annotation without it.
func TestAllowIncompleteIsNotInherited(t *testing.T) {
	s, _, _ := newDraftSite(t, modeluse.HuggingFace)
	commit := s.source.Commit(siteModel, map[string][]byte{"model-00001-of-00002.bin": bytes.Repeat([]byte("w"), draftedSize)})
	of := func(namespace string, allowIncomplete bool) *v1alpha1.ModelDistribution {
		m, md := modeluse.Model{Kind: modeluse.HuggingFace, Name: siteModel, AllowIncomplete: allowIncomplete}, s.of(namespace, "")
		md.Name, md.Spec = m.ClaimName(), m.Spec("hub", s.source.HuggingFace)
		md.Spec.MaxBytes = new(int64(1 << 30))
		return md
	}
	first := s.drafting(of("first", true))
	if other := s.drafting(of("drafting", false)); first.Status.Draft.Digest == "" || other.Status.Draft.Digest != "" {
		t.Fatalf("the drafts are %+v and %+v", first.Status.Draft, other.Status.Draft)
	}

	s.cfg.Drafts = Drafts{Off: "it is off"}
	s.has(s.apply(of("packed", true)), commit, "")
	for _, namespace := range []string{"packed", "other"} {
		s.refuses(s.apply(of(namespace, false)), "is missing")
	}
	s.fails(http.StatusServiceUnavailable)
	s.getsNothing(of("outage", false), "try again later")
	s.has(s.apply(of("lent", true)), commit, "the source is down")
}

package hub

import (
	"net/http"
	"strings"
	"testing"

	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

func TestStatusSaysWhatIsVerified(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	check := func(when string, md *v1alpha1.ModelDistribution) {
		t.Helper()
		if want := "1 file by sha256, 1 file by git's hash"; md.Status.Verified != want {
			t.Errorf("%s: %q, want %q", when, md.Status.Verified, want)
		}
	}
	first := s.apply(s.of("first", ""))
	check("after the packing", first)
	s.restart()
	s.settle(first)
	check("after a restart", first)
	check("with borrowed layers", s.apply(s.of("second", "")))
	s.fails(http.StatusServiceUnavailable)
	check("during an outage", s.apply(s.of("third", "")))
	s.fails(0)
	s.apply(s.version(modeluse.HuggingFace))
	s.loseCluster()
	check("after a recovery", s.apply(s.version(modeluse.HuggingFace)))
}

func TestLoginAdvice(t *testing.T) {
	gated := func(s *site) { s.source.Restrict(siteModel, modelhubtest.Gated) }
	named := func(s *site) *v1alpha1.ModelDistribution { return s.of("team", "") }
	for name, tc := range map[string]struct {
		trouble func(*site)
		object  func(*site) *v1alpha1.ModelDistribution
		advises bool
	}{
		"a gated model":     {gated, named, true},
		"a private model":   {func(s *site) { s.source.Restrict(siteModel, modelhubtest.Private) }, named, true},
		"a wrong token":     {gated, func(s *site) *v1alpha1.ModelDistribution { return s.of("team", "revoked") }, false},
		"a person's object": {gated, func(s *site) *v1alpha1.ModelDistribution { return s.version(modeluse.HuggingFace) }, false},
		"an outage":         {func(s *site) { s.fails(http.StatusServiceUnavailable) }, named, false},
		"a wrong revision": {func(*site) {}, func(s *site) *v1alpha1.ModelDistribution {
			md := named(s)
			md.Spec.ModelSource.HuggingFace.Revision = "v9"
			return md
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.commit("a")
			tc.trouble(s)
			c := apimeta.FindStatusCondition(s.apply(tc.object(s)).Status.Conditions, v1alpha1.ConditionSourceResolved)
			if c.Reason != "SourceFailed" || strings.HasSuffix(c.Message, sources.LoginAdvice) != tc.advises {
				t.Errorf("%s: %s", c.Reason, c.Message)
			}
		})
	}
}

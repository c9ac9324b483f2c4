package hub

import (
	"net/http"
	"testing"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// namesSource checks the repository whose readers the shared endpoint would give the files of md.
func (s *site) namesSource(when string, md *v1alpha1.ModelDistribution, want string) {
	s.t.Helper()
	if md = md.DeepCopy(); !isPacked(md) {
		s.t.Fatalf("%s, the model is not packed: %+v", when, md.Status)
	}
	md.Spec.Targets.Clusters = &v1alpha1.ClusterTargets{HuggingFaceName: "Stranger/M"}
	if got := s.desiredReplica(md, observed{}, registries.Location{}).Annotations[shoalv1alpha1.SourceAnnotation]; got != want {
		s.t.Errorf("%s, the source is %q, want %q", when, got, want)
	}
}

func TestSourceOfReplica(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	want := clientcache.HuggingFace.Repository(s.source.HuggingFace, siteModel)
	s.namesSource("after the packing", s.apply(s.of("first", "")), want)
	s.namesSource("with borrowed layers", s.apply(s.of("second", "")), want)
	ofModelScope := s.named(modeluse.ModelScope)
	ofModelScope.Spec.ModelSource.ModelScope.Endpoint = v1alpha1.Endpoint(s.source.ModelScope + "/")
	s.namesSource("for ModelScope", s.apply(ofModelScope), clientcache.ModelScope.Repository(s.source.ModelScope, siteModel))
	s.namesSource("for a bucket", s.unused("folder", 1), "")
}

// TestSourceStaysWithItsImage: at the new endpoint, a stranger may own the model's name.
func TestSourceStaysWithItsImage(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md := s.apply(s.version(modeluse.HuggingFace))
	moved, _ := s.otherHub(md)
	moved.Annotations = nil // as after kubectl replace
	moved.Generation++
	must(t, s.client.Update(t.Context(), moved))
	s.restart()
	s.settle(md)
	s.namesSource("with another endpoint in the spec", md, clientcache.HuggingFace.Repository(s.source.HuggingFace, siteModel))
}

// TestAdoptedImageNeedsItsSource: whoever can push to a registry can forge its records.
func TestAdoptedImageNeedsItsSource(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	s.apply(s.version(modeluse.HuggingFace))
	s.loseCluster()
	s.namesSource("after a comparison", s.apply(s.version(modeluse.HuggingFace)), clientcache.HuggingFace.Repository(s.source.HuggingFace, siteModel))
	s.loseCluster()
	s.fails(http.StatusNotFound)
	s.namesSource("without the source", s.apply(s.version(modeluse.HuggingFace)), "")
}

package controlplane

import (
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// TestModelHubs: private models of Hugging Face and ModelScope are packed, and the status has their commit.
func TestModelHubs(t *testing.T) {
	s := newSurroundings(t)
	hubs := modelhubtest.Start(modelhubtest.Config{})
	defer hubs.Close()
	files := modelFiles(1, 1<<20)
	commit := hubs.Commit("Qwen/Qwen3-8B", files)
	hubs.Restrict("Qwen/Qwen3-8B", modelhubtest.Private)
	s.server.secret(t, "hub", "Opaque", map[string]string{"token": modelhubtest.Token})
	s.start()
	for name, source := range map[string]v1alpha1.ModelSource{
		"hugging-face": {HuggingFace: &v1alpha1.HuggingFaceSource{Model: "Qwen/Qwen3-8B", Endpoint: v1alpha1.Endpoint(hubs.HuggingFace), Secret: "hub"}},
		"modelscope":   {ModelScope: &v1alpha1.ModelScopeSource{Model: "Qwen/Qwen3-8B", Endpoint: v1alpha1.Endpoint(hubs.ModelScope), Secret: "hub"}},
	} {
		s.server.create(t, theSample(t, name, func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelName, md.Spec.ModelSource = v1alpha1.ModelName(name), source
		}))
		md := s.server.until(t, name, "Synced", isTrue(v1alpha1.ConditionSynced))
		s.holds(hangzhou, "qwen/"+name, "v1", files)
		if md.Status.Revision != commit {
			t.Errorf("%s: revision %s, want %s", name, md.Status.Revision, commit)
		}
	}
}

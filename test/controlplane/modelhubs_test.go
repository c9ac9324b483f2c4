package controlplane

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// TestModelHubs: private models of Hugging Face and ModelScope are packed, and the status has their commit.
// They can be pinned to it, and so can an image.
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
		s.pins(name, commit)
	}
	s.server.create(t, theSample(t, "image", func(md *v1alpha1.ModelDistribution) {
		source := &v1alpha1.ImageSource{Reference: hangzhou + "/qwen/modelscope:v1", Secret: md.Spec.Targets.Registries[0].Secret}
		md.Spec.ModelSource = v1alpha1.ModelSource{Image: source}
	}))
	s.pins("image", s.server.until(t, "image", "Synced", isTrue(v1alpha1.ConditionSynced)).Status.Revision)
}

func (s *surroundings) pin(name string) string {
	out, _ := exec.CommandContext(within(s.t), s.binary, "pin", name, "--kubeconfig", s.server.kubeconfig).CombinedOutput()
	return string(out)
}

// pins checks that the API takes what shoal pin prints, and no other revision.
func (s *surroundings) pins(name, revision string) {
	pinned, other := s.pin(name), filepath.Join(s.t.TempDir(), "other.yaml")
	writeFile(s.t, other, strings.Replace(pinned, revision[len(revision)-8:], "aaaaaaaa", 1))
	if out, _ := s.server.try(s.t, "apply", "--filename", other); !strings.Contains(out, "cannot change") {
		s.t.Errorf("another revision: %s\n%s", out, pinned)
	}
	s.server.applyText(s.t, pinned)
}

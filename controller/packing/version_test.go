package packing

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model"
)

func TestTaskOfALostImage(t *testing.T) {
	commit, image := strings.Repeat("a", 40), digest.FromString("image")
	md := testDistribution()
	md.Spec.ModelSource = v1alpha1.ModelSource{HuggingFace: &v1alpha1.HuggingFaceSource{Model: "a/b", Revision: "main"}}
	md.Status.Revision = commit
	if got := newJobTask(md, 0, nil); got.Rules != model.CurrentRules || !got.KeepTag || got.Expect != "" || got.Spec.ModelSource.HuggingFace.Revision != "main" {
		t.Errorf("a new model: %+v", got)
	}
	md.Status.Digest = image.String()
	md.Status.Registries = []v1alpha1.RegistryStatus{{Reference: registries.Locations(&md.Spec)[0].Reference(), Digest: image.String()}}
	for recorded, want := range map[int32]model.Rules{0: model.Rules1, 1: model.Rules1, 2: model.Rules2} {
		md.Status.PackingRules = recorded
		got := newJobTask(md, 0, nil)
		if got.Rules != want || got.KeepTag || got.Expect != image || string(got.Spec.ModelSource.HuggingFace.Revision) != commit {
			t.Errorf("recorded rules %d: %+v", recorded, got)
		}
	}

	md.Spec.ModelSource = v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: "registry.invalid/m:latest"}}
	md.Status.Revision, md.Status.PackingRules = image.String(), int32(model.CurrentRules)+1
	task := NewTask(md, registries.Location{})
	if _, pinned, err := registries.ImageLocation(task.Source.Image); err != nil || pinned != image.String() {
		t.Errorf("an image is read at %s: %v", pinned, err)
	}
	if _, err := new(Packer).Pack(t.Context(), task, nil); err == nil || !strings.Contains(err.Error(), "upgrade Shoal") {
		t.Errorf("newer rules: %v", err)
	}
}

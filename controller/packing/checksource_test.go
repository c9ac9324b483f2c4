package packing

import (
	"context"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// TestCheckSourceOnHub: a later commit does no harm, as long as the hub has the one that was packed.
func TestCheckSourceOnHub(t *testing.T) {
	hub := modelhubtest.Start(modelhubtest.Config{})
	defer hub.Close()
	p := Packer{Registries: registries.NewClient(nil, nil), OpenSource: sources.Opener{}.Open}
	defer p.Registries.Close()
	md := &v1alpha1.ModelDistribution{}
	md.Spec.ModelSource.HuggingFace = &v1alpha1.HuggingFaceSource{Model: "o/m", Endpoint: v1alpha1.Endpoint(hub.HuggingFace)}
	md.Status.Digest, md.Status.Revision = "sha256:packed", hub.Commit("o/m", map[string][]byte{"config.json": []byte("1")})
	hub.Commit("o/m", map[string][]byte{"config.json": []byte("2")})
	if err := p.CheckSource(t.Context(), md); err != nil {
		t.Errorf("after a later commit: %v", err)
	}
	hub.Squash("o/m")
	if p.CheckSource(t.Context(), md) == nil {
		t.Error("the commit is gone, and the source passes")
	}
}

// TestCheckSourceWithoutCommits: a source such as a bucket has to have the same files.
func TestCheckSourceWithoutCommits(t *testing.T) {
	packed := oneFile("{}")
	files, err := packed.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	md := &v1alpha1.ModelDistribution{}
	md.Status.Digest, md.Status.Revision = "sha256:packed", sources.Revision(packed, files)
	for content, same := range map[string]bool{"{}": true, `{"changed":1}`: false} {
		open := func(context.Context, *v1alpha1.ModelSource, sources.Scope) (publish.Source, error) {
			return oneFile(content), nil
		}
		p := Packer{Registries: registries.NewClient(nil, nil), OpenSource: open}
		if err := p.CheckSource(t.Context(), md); (err == nil) != same {
			t.Errorf("%s: %v", content, err)
		}
		p.Registries.Close()
	}
}

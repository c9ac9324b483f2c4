package packing

import (
	"context"
	"errors"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// TestHiddenCommitIsNotGone: hubs also answer "not found" to a login that may not read a model. If
// that counted, an idle model would wake with other files as soon as the login works again.
func TestHiddenCommitIsNotGone(t *testing.T) {
	hub := modelhubtest.Start(modelhubtest.Config{})
	defer hub.Close()
	refusals := 0
	open := func(ctx context.Context, s *v1alpha1.ModelSource, scope sources.Scope) (publish.Source, error) {
		hub.Restrict("o/m", modelhubtest.Public)
		if refusals > 0 {
			refusals--
			hub.Restrict("o/m", modelhubtest.Private)
		}
		return sources.Opener{}.Open(ctx, s, scope)
	}
	p := Packer{Registries: registries.NewClient(nil, nil), OpenSource: open}
	defer p.Registries.Close()
	for name, source := range map[string]*v1alpha1.ModelSource{
		"Hugging Face": {HuggingFace: &v1alpha1.HuggingFaceSource{Model: "o/m", Endpoint: v1alpha1.Endpoint(hub.HuggingFace)}},
		"ModelScope":   {ModelScope: &v1alpha1.ModelScopeSource{Model: "o/m", Endpoint: v1alpha1.Endpoint(hub.ModelScope)}},
	} {
		image := v1alpha1.PackedImage{Revision: hub.Commit("o/m", map[string][]byte{"config.json": []byte(name)})}
		hub.Commit("o/m", map[string][]byte{"config.json": []byte("later")})
		checkAfter := func(refused int) error {
			refusals = refused
			return p.CheckRevision(t.Context(), Task{Source: source}, image)
		}
		if err := checkAfter(100); err == nil || errors.Is(err, ErrSourceDiffers) {
			t.Errorf("%s, while the model is hidden: %v", name, err)
		}
		if err := checkAfter(1); err != nil {
			t.Errorf("%s, when it can be read again: %v", name, err)
		}
		hub.Squash("o/m")
		if err := checkAfter(0); !errors.Is(err, ErrSourceDiffers) {
			t.Errorf("%s, without the commit: %v", name, err)
		}
	}
}

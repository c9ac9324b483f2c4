package registries

import (
	"context"
	"errors"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// A survey reads a bucket with the caller's cloud role, and a packed version by its own rules.
func TestSurveyGivesTheSourceItsScope(t *testing.T) {
	var md v1alpha1.ModelDistribution
	md.Namespace, md.Spec.ModelName, md.Spec.ModelVersion = "team", "m", "v1"
	md.Status.Digest = "sha256:0"
	var got sources.Scope
	open := func(_ context.Context, _ *v1alpha1.ModelSource, scope sources.Scope) (publish.Source, error) {
		got = scope
		return nil, errors.ErrUnsupported
	}
	survey := TakeSurvey(t.Context(), SurveyConfig{OpenSource: open}, &md, nil)
	if !errors.Is(survey.SourceErr, errors.ErrUnsupported) {
		t.Fatal(survey.SourceErr)
	}
	if got.Namespace != "team" || got.Roles.Permit("team") != nil || got.Rules != model.Rules1 {
		t.Errorf("%+v", got)
	}
}

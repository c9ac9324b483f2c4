package packing

import (
	"context"
	"slices"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// Without its namespace and the policy, a bucket would get no cloud role.
func TestSourceGetsTheScopeOfItsTask(t *testing.T) {
	var got sources.Scope
	open := func(_ context.Context, _ *v1alpha1.ModelSource, scope sources.Scope) (publish.Source, error) {
		got = scope
		return oneFile("{}"), nil
	}
	p := Packer{Registries: registries.NewClient(nil, nil), OpenSource: open, CountRead: func(int) {}}
	defer p.Registries.Close()
	p.Registries.Roles.Namespaces = []string{"listed"}
	task := Task{
		Namespace: "team", Source: &v1alpha1.ModelSource{}, Rules: model.Rules2, Paused: func(remote.Pause) {},
	}
	if _, err := p.Revision(t.Context(), task); err != nil {
		t.Fatal(err)
	}
	hasRoles := got.Namespace == "team" && slices.Equal(got.Roles.Namespaces, []string{"listed"})
	if !hasRoles || got.Rules != model.Rules2 || got.Secret == nil || got.CountRead == nil || got.Paused == nil {
		t.Errorf("%+v", got)
	}
}

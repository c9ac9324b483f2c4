package member

import (
	"testing"

	"github.com/opencontainers/go-digest"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestStateOfDraft(t *testing.T) {
	fails := func(reason string) wire.ModelStatus {
		return wire.ModelStatus{FailedRequests: []wire.NodeNote{{Node: "a", Reason: reason, Message: "no"}}}
	}
	for name, tc := range map[string]struct {
		requested []string // nil until package scheduling has looked
		model     wire.ModelStatus
		want      shoalv1alpha1.DraftState
		problem   string
	}{
		"no choice yet":            {nil, wire.ModelStatus{}, "", ""},
		"no Pod has a node":        {[]string{}, wire.ModelStatus{}, shoalv1alpha1.DraftUnwanted, ""},
		"a node is chosen":         {[]string{"a"}, wire.ModelStatus{}, shoalv1alpha1.DraftFetching, ""},
		"the region has no mirror": {[]string{"a"}, wire.ModelStatus{MirrorState: "Failed", MirrorError: "no mirror"}, shoalv1alpha1.DraftFetching, "no mirror"},
		"the node is stuck":        {[]string{"a"}, fails(stuck.Unreachable), shoalv1alpha1.DraftFetching, "the node a says: no"},
		"another node goes on":     {[]string{"a", "b"}, fails(stuck.NoRoom), shoalv1alpha1.DraftFetching, ""},
		"a file is wrong":          {[]string{"a", "b"}, fails(stuck.ImageDamaged), shoalv1alpha1.DraftWrong, "the node a says: no"},
		"a node has it":            {nil, wire.ModelStatus{HoldersRevision: "1"}, shoalv1alpha1.DraftDelivered, ""},
	} {
		var r shoalv1alpha1.ModelReplica
		r.Name, r.Spec.Reference = "m", draft.Reference("id", digest.FromString("m"))
		tc.model.Reference = r.Spec.Reference
		region := &regionState{models: map[string]wire.ModelStatus{"m": tc.model}}
		if tc.requested != nil {
			region.requested = map[string][]string{"m": tc.requested}
		}
		s := replicaState{replica: &r, region: region, awaitsDraft: awaitsDraft(&r, volumes{}, region)}
		if state, problem := s.describeDraft(); state != tc.want || problem != tc.problem {
			t.Errorf("%s: %s: %q", name, state, problem)
		}
	}
}

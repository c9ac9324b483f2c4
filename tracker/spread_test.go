package tracker

import (
	"testing"

	"github.com/shoal-project/shoal/tracker/wire"
)

func TestMissingNodes(t *testing.T) {
	reports := []*report{{Progress: wire.Progress{Node: "a"}}}
	for name, tc := range map[string]struct {
		cluster string
		model   wire.DesiredModel
		missing int32
	}{
		"all report":       {model: wire.DesiredModel{Nodes: []string{"a"}}},
		"two are mistyped": {model: wire.DesiredModel{Nodes: []string{"a", "x", "y"}}, missing: 2},
		"one is enough":    {model: wire.DesiredModel{Nodes: []string{"a", "x", "y"}, NodeCount: 1}},
		"two are needed":   {model: wire.DesiredModel{Nodes: []string{"a", "x", "y"}, NodeCount: 2}, missing: 1},
		"in Kubernetes":    {cluster: "east", model: wire.DesiredModel{Nodes: []string{"a", "x"}}},
	} {
		got := make([]wire.ModelUse, 1)
		addMissing(got, &desiredSet{cluster: tc.cluster, models: []wire.DesiredModel{tc.model}}, reports)
		if got[0].Missing != tc.missing || (got[0].FirstMissing == "x") != (tc.missing > 0) {
			t.Errorf("%s: %+v, want %d missing", name, got[0], tc.missing)
		}
	}
}

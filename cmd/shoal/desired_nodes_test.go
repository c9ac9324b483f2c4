package main

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/tracker/wire"
)

func TestModelWithoutNodesGetsAWarning(t *testing.T) {
	var out strings.Builder
	warnWithoutNodes(&out, wire.Desired{Models: []wire.DesiredModel{
		{Name: "silent"}, {Name: "none", Nodes: []string{}}, {Name: "all", AllNodes: true},
	}})
	got := out.String()
	if strings.Count(got, "warning") != 1 || !strings.Contains(got, `"silent": add "allNodes: true"`) {
		t.Error(got)
	}
}

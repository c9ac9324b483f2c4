package distribution

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
)

func TestDescribe(t *testing.T) {
	failedNode := v1alpha1.NodesStatus{Wanted: 3, OnDisk: 2, Failed: 1, Failures: []v1alpha1.NodeFailure{{Node: "n", Message: "full"}}}
	for name, tc := range map[string]struct {
		d      *v1alpha1.ModelDistribution
		states string // the first letters of the steps' states
		line   string
	}{
		"new":     {example(0), "wwwww", "oss://models-poc/qwen3-8b/v1"},
		"packing": {example(1, withPacking(v1alpha1.PackingStatus{TotalBytes: 4 << 30, DoneBytes: 1 << 30, BytesPerSecond: 1 << 30})), "dwwww", "25%, 1GiB of 4GiB, 1GiB/s, 3s left"},
		"no source": {
			example(0, withPhase(v1alpha1.PhaseFailed), withCondition("SourceResolved", "Denied", "wrong key")), "bwwww", "wrong key",
		},
		"packing fails": {
			example(1, withPhase(v1alpha1.PhaseFailed), withPacking(v1alpha1.PackingStatus{TotalBytes: 1}), withCondition("Packaged", "Failed", "403")),
			"dbwww", "403",
		},
		"a registry fails": {example(2, withRegistry(1, v1alpha1.RegistryFailed, 0, "no Secret")), "ddbww", "m.cn-beijing/qwen3-8b:v1: Failed: no Secret"},
		"a cluster fails":  {example(3, withCluster(0, false, "no driver", v1alpha1.NodesStatus{})), "dddbw", "beijing: not ready: no driver"},
		"a node fails":     {example(6, withCluster(0, true, "", failedNode)), "ddddb", "3 of 6 nodes have it in memory\nn: full"},
		"ready":            {example(6), "ddddd", "5a5a5a5a5a5a, 16GiB"},
	} {
		t.Run(name, func(t *testing.T) {
			got := diagnosis.Describe(tc.d)
			var states, lines string
			for _, step := range got.Steps {
				states, lines = states+string(step.State[:1]), lines+strings.Join(step.Lines, "\n")+"\n"
			}
			if states != tc.states || !strings.Contains(lines, tc.line+"\n") || got.NeedsHelp() != strings.Contains(tc.states, "b") {
				t.Errorf("%+v, want the states %s and the line %q", got, tc.states, tc.line)
			}
			if got.Summary != diagnosis.Find(tc.d).Summary {
				t.Errorf("%q is not what explain says", got.Summary)
			}
		})
	}
}

package distribution

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestFindPace(t *testing.T) {
	const model = "default.qwen3-8b-v1"
	type (
		registries = []v1alpha1.RegistryStatus
		states     = []wire.NodeState
	)
	now := time.Now()
	receives := func(name string, state v1alpha1.RegistryState) func(string, int64) v1alpha1.RegistryStatus {
		return func(step string, rate int64) v1alpha1.RegistryStatus {
			transfer := &v1alpha1.TransferStatus{Slowest: step, BytesPerSecond: rate, MeasuredAt: metav1.NewTime(now)}
			return v1alpha1.RegistryStatus{Reference: name, State: state, Transfer: transfer}
		}
	}
	packs, builtIn := receives("a/m", v1alpha1.RegistryPushing), receives("registry.shoal.internal/m", v1alpha1.RegistryPushing)
	ahead, copies := receives("b/m", v1alpha1.RegistryPending), receives("b/m", v1alpha1.RegistryCopying)
	mirror := func(limit wire.FlowLimit, rate int64) wire.NodeState {
		return wire.NodeState{Flows: []wire.MirrorFlow{{Name: "other"}, {Name: model, Limit: limit, BytesPerSecond: rate}}}
	}
	node := func(name string, rate int64) wire.NodeState {
		return wire.NodeState{Name: name, Places: "A", Transfers: []wire.Transfer{{Total: 1000, BytesPerSecond: rate}}}
	}
	for name, c := range map[string]struct {
		registries     registries // none means that the model is Ready
		mirrors, nodes states
		fleetErr       error
		later          time.Duration
		want           stageKind
		says           string // "" means no pace
	}{
		"source": {
			registries: registries{packs("Reading", 100)},
			want:       stageSource, says: "the source oss://models-poc/qwen3-8b/v1, at 100B/s.",
		},
		"hashing":           {registries: registries{packs("Hashing", 100)}, want: stageHashing, says: "jobs.resources"},
		"upload":            {registries: registries{packs("Writing", 100)}, want: stageUpload, says: "hub.maxUploads"},
		"built-in registry": {registries: registries{builtIn("Writing", 100)}, want: stageUpload, says: "registry.storage"},
		"later stages only follow the packing": {
			registries: registries{ahead("Writing", 90), packs("Reading", 100)}, mirrors: states{mirror(wire.LimitUpstream, 85)},
			want: stageSource, says: "100B/s",
		},
		"a copy falls behind the packing": {
			registries: registries{packs("Reading", 100), ahead("Writing", 20)},
			want:       stageCopy, says: "the copy to b/m, at 20B/s. To raise it: It waits for its uploads.",
		},
		"a copy reads slowly": {registries: registries{copies("Reading", 20)}, want: stageCopy, says: "registry that it reads"},
		"the mirror falls behind the packing": {
			registries: registries{packs("Reading", 100)}, mirrors: states{mirror(wire.LimitDiskWrites, 30)},
			want: stageMirrorDisk, says: "writing to the mirror's disk for cluster beijing, at 30B/s",
		},
		"nodes only follow the mirror": {
			mirrors: states{mirror(wire.LimitDiskReads, 100)}, nodes: states{node("n1", 90)},
			want: stageMirrorDisk, says: "reading from",
		},
		"mirrors add up": {
			mirrors: states{mirror(wire.LimitUpstream, 40), mirror(wire.LimitDiskWrites, 60)}, nodes: states{node("n1", 90)},
			want: stageDownload, says: "100B/s",
		},
		"a node falls behind": {
			mirrors: states{mirror(wire.LimitUpstream, 100)}, nodes: states{node("n1", 95), node("n2", 40), node("new", 0)},
			want: stageNode, says: "node n2 of cluster beijing, at 40B/s",
		},
		"old figures": {
			registries: registries{copies("Writing", 20)}, later: time.Minute,
			want: stageCopy, says: "(measured 1m0s ago)",
		},
		"no right to see nodes": {
			registries: registries{packs("Reading", 100)}, fleetErr: nodeview.DeniedError{},
			want: stageSource, says: "Not compared: mirrors and nodes: you may not",
		},
		"a copy without figures":      {registries: registries{{State: v1alpha1.RegistryCopying}}, says: "Not compared: the copy"},
		"a packing without figures":   {registries: registries{{State: v1alpha1.RegistryPushing}, ahead("Writing", 20)}},
		"figures of a failed packing": {registries: registries{ahead("Writing", 20)}},
		"only another version moves":  {mirrors: states{mirror(wire.LimitUpstream, 100)}},
		"arrived, and no right":       {fleetErr: nodeview.DeniedError{}},
	} {
		t.Run(name, func(t *testing.T) {
			d := example(6)
			if c.registries != nil {
				d = example(1)
				d.Status.Registries = c.registries
			}
			reply := wire.NodesReply{Models: []wire.ModelUse{{Name: model}}, Mirrors: c.mirrors, Nodes: c.nodes}
			fleet := nodeview.Fleet{Clusters: []nodeview.Cluster{{Name: "beijing", NodesReply: reply}}}
			p := findPace(d, fleet, c.fleetErr, now.Add(c.later))
			if text := strings.Join(p.lines(), " "); (p == nil) != (c.says == "") || !strings.Contains(text, c.says) {
				t.Fatalf("it says %q, want %q", text, c.says)
			}
			if p != nil && p.Kind != c.want {
				t.Errorf("the stage is %q, want %q", p.Kind, c.want)
			}
		})
	}
}

func TestNodeAdvice(t *testing.T) {
	own := wire.Transfer{Bytes: 500, BytesPerSecond: 100}
	for name, c := range map[string]struct {
		node wire.NodeState
		says string
	}{
		"throttled":        {wire.NodeState{Throttled: "Pods wait for the CPU"}, "Pods wait for the CPU."},
		"disk":             {wire.NodeState{Disk: wire.Disk{WriteRate: 110, LinkRate: 900}}, "peer.dir"},
		"all is in memory": {wire.NodeState{Disk: wire.Disk{WriteRate: 110, WriteCache: 900}}, "no cause"},
		"link":             {wire.NodeState{Disk: wire.Disk{WriteRate: 900, LinkRate: 110}}, "link is full"},
		"other models":     {wire.NodeState{Transfers: []wire.Transfer{{BytesPerSecond: 300}}}, "other models"},
		"unknown speeds":   {wire.NodeState{}, "no cause"},
	} {
		c.node.Transfers = append(c.node.Transfers, own)
		if got := nodeAdvice(&c.node, own); !strings.Contains(got, c.says) {
			t.Errorf("%s: %s", name, got)
		}
	}
}

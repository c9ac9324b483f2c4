package tracker

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestNodes(t *testing.T) {
	r := newRegion(t, Config{Version: "v9"})
	c := r.client()
	nodes := func() wire.NodesReply {
		t.Helper()
		reply, err := c.Nodes(wait.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	report := func(p wire.Progress) {
		t.Helper()
		if err := c.Report(wait.Context(t), p); err != nil {
			t.Fatal(err)
		}
	}
	r.report("gone", wire.ModelProgress{State: stateReady, Bytes: 100, Pods: 7})
	if got := nodes(); got.Settled || len(got.Nodes) != 1 || len(got.Models) != 0 {
		t.Errorf("before the desired set: %+v", got)
	}
	const reference = "r.example/m:1"
	r.desire(wire.DesiredModel{Name: "m", Reference: reference, Nodes: []string{"memory", "failed", "new"}, Requested: []string{"requested"}})
	r.clock.advance(silentAfter)
	r.report("arriving", wire.ModelProgress{State: "Fetching", Bytes: 10})
	r.clock.advance(10 * time.Second)
	r.report("arriving", wire.ModelProgress{State: "Fetching", Bytes: 50, PeerBytes: 30, WaitingPods: 1})
	r.report("begun", wire.ModelProgress{State: "Fetching", Bytes: 20, RegistryBytes: 20, Seconds: 2})
	r.report("memory", wire.ModelProgress{State: stateReady, Bytes: 100, InMemoryBytes: 100, Pods: 2})
	r.report("failed", wire.ModelProgress{State: stateFailed, Error: "disk full"})
	r.report("mirror", wire.ModelProgress{State: stateFailed, Error: "login refused"})
	disk := wire.Disk{Size: 9, Free: 5, Room: 3}
	report(wire.Progress{Node: "new", Version: "v8", Disk: disk})
	report(wire.Progress{Node: "requested"})
	report(wire.Progress{Node: "unused", Unused: []string{wire.ImageID(reference)}})
	report(wire.Progress{Node: "other-image", Models: []wire.ModelProgress{{Name: "m", Reference: "r.example/m:0", State: stateReady}}})

	want := wire.NodesReply{
		Version: "v9", Settled: true, ReuseMS: 500, RegionNodes: 10, Mirrors: []wire.NodeState{{Name: "mirror"}},
		Models: []wire.ModelUse{{Name: "m", Reference: reference, Bytes: 100, Pods: 2, WaitingPods: 1, MirrorError: "login refused"}},
		Nodes: []wire.NodeState{
			{Name: "arriving", Places: "A", Transfers: []wire.Transfer{{Bytes: 50, Total: 100, PeerBytes: 30, BytesPerSecond: 4, SecondsLeft: 13}}},
			{Name: "begun", Places: "A", Transfers: []wire.Transfer{{Bytes: 20, Total: 100, RegistryBytes: 20, BytesPerSecond: 10, SecondsLeft: 9}}},
			{Name: "failed", Places: "F", Transfers: []wire.Transfer{{Total: 100, Error: "disk full"}}},
			{Name: "gone", Places: "?", Silent: true},
			{Name: "memory", Places: "M"},
			{Name: "new", Places: "W", Version: "v8", Disk: disk},
			{Name: "other-image", Places: "-"},
			{Name: "requested", Places: "W"},
			{Name: "unused", Places: "D"},
		},
	}
	if diff := cmp.Diff(want, nodes()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// TestNodesAreBounded: while 1,000 nodes fetch 50 models each, every model has its place, but not a Transfer.
func TestNodesAreBounded(t *testing.T) {
	var desired wire.Desired
	var fetching []wire.ModelProgress
	for k := range 50 {
		name := fmt.Sprintf("m%02d", k)
		desired.Models = append(desired.Models, wire.DesiredModel{Name: name, Reference: name, AllNodes: true})
		fetching = append(fetching, wire.ModelProgress{Name: name, Reference: name, State: "Fetching"})
	}
	set, err := setOf("", desired)
	if err != nil {
		t.Fatal(err)
	}
	var reports []*report
	now := newClock().Now()
	for i := range 1000 {
		reports = append(reports, &report{Progress: wire.Progress{Node: nodeName(i), Models: fetching}, at: now})
	}
	reply := describeNodes(set, reports, now)
	if last := reply.Nodes[999]; reply.ReuseMS != 3000 || len(last.Transfers) != wire.MaxTransfers/1000 || last.Places[49] != byte(wire.PlaceArriving) {
		t.Errorf("reused for %d ms; the last node is %+v", reply.ReuseMS, last)
	}
}

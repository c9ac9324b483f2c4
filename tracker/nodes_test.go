package tracker

import (
	"encoding/json"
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
	if got := nodes(); got.Settled || !got.NoDesired || len(got.Nodes) != 1 || len(got.Models) != 0 {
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

	now := r.clock.Now().Unix()
	want := wire.NodesReply{
		Version: "v9", Settled: true, ReuseMS: 500, RegionNodes: 10, Mirrors: []wire.NodeState{{Name: "mirror"}},
		Models: []wire.ModelUse{{
			Name: "m", Reference: reference, Bytes: 100, Pods: 2, WaitingPods: 1, LastUsed: now, MirrorError: "login refused",
			Received: wire.Received{RegistryBytes: 20, PeerBytes: 30}, Earlier: 1, // the node other-image
		}},
		Nodes: []wire.NodeState{
			{Name: "arriving", Places: "A", Received: wire.Received{PeerBytes: 30}, Transfers: []wire.Transfer{{Bytes: 50, Total: 100, PeerBytes: 30, BytesPerSecond: 4, SecondsLeft: 13}}},
			{Name: "begun", Places: "A", Received: wire.Received{RegistryBytes: 20}, Transfers: []wire.Transfer{{Bytes: 20, Total: 100, RegistryBytes: 20, BytesPerSecond: 10, SecondsLeft: 9}}},
			{Name: "failed", Places: "F", Transfers: []wire.Transfer{{Total: 100, Error: "disk full"}}},
			{Name: "gone", Places: "?", Silent: true},
			{Name: "memory", Places: "M", Uses: []wire.NodeUse{{Pods: 2, LastUsed: now}}},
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

// TestUsesOfNodes: two teams have one image. The lists of a report arrive in several requests, and again after a restart.
func TestUsesOfNodes(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	const reference = "r.example/m:1"
	ready := func(name string, received wire.Received) wire.ModelProgress {
		return wire.ModelProgress{
			Name: name, Reference: reference, State: stateReady, Bytes: 100, Total: 100,
			RegistryBytes: received.RegistryBytes, PeerBytes: received.PeerBytes,
		}
	}
	first, second := wire.Received{RegistryBytes: 100}, wire.Received{RegistryBytes: 10, PeerBytes: 90}
	var deleted []wire.Use
	for i := range 600 {
		deleted = append(deleted, wire.Use{Model: fmt.Sprintf("a.deleted-%03d", i), Ended: 1})
	}
	reports := []wire.Progress{
		{Node: "both", Models: []wire.ModelProgress{ready("a.m", first), ready("b.m", first)}, Uses: []wire.Use{{Model: "a.m", Pods: 2}}},
		{Node: "earlier-image", Uses: []wire.Use{{Model: "a.m", Pods: 1}}},
		{Node: "preloaded", Models: []wire.ModelProgress{ready("a.m", second)}},
		{Node: "unused", Unused: []string{wire.ImageID(reference)}, Uses: append(deleted, wire.Use{Model: "b.m", Ended: 77})},
	}
	for range 2 {
		r.desire(wire.DesiredModel{Name: "a.m", Reference: reference}, wire.DesiredModel{Name: "b.m", Reference: reference})
		for _, p := range reports {
			if err := c.Report(wait.Context(t), p); err != nil {
				t.Fatal(err)
			}
		}
		got, err := c.Nodes(wait.Context(t))
		now := r.clock.Now().Unix()
		models := []wire.ModelUse{
			{Name: "a.m", Reference: reference, Bytes: 100, Pods: 3, LastUsed: now, Received: wire.Received{RegistryBytes: 110, PeerBytes: 90}},
			{Name: "b.m", Reference: reference, Bytes: 100, LastUsed: 77, Received: first},
		}
		nodes := []wire.NodeState{
			{Name: "both", Places: "DD", Uses: []wire.NodeUse{{Pods: 2, LastUsed: now}}, Received: first},
			{Name: "earlier-image", Places: "--", Uses: []wire.NodeUse{{Pods: 1, LastUsed: now}}},
			{Name: "preloaded", Places: "DD", Received: second},
			{Name: "unused", Places: "DD", Uses: []wire.NodeUse{{Model: 1, LastUsed: 77}}},
		}
		if diff := cmp.Diff(models, got.Models) + cmp.Diff(nodes, got.Nodes); err != nil || diff != "" {
			t.Errorf("%v (-want +got):\n%s", err, diff)
		}
		r.restart()
	}
}

// TestUsesAreBounded: Pods on 5,000 nodes use 200 models each.
func TestUsesAreBounded(t *testing.T) {
	var desired wire.Desired
	var p wire.Progress
	for k := range 200 {
		name := fmt.Sprintf("m%03d", k)
		desired.Models = append(desired.Models, wire.DesiredModel{Name: name, Reference: name})
		p.Models = append(p.Models, wire.ModelProgress{Name: name, Reference: name, State: stateReady, Total: int64(k) << 30, PeerBytes: 1 << 30})
		p.Uses = append(p.Uses, wire.Use{Model: name, Pods: 1})
	}
	set, err := setOf("", desired)
	if err != nil {
		t.Fatal(err)
	}
	var reports []*report
	now := newClock().Now()
	for i := range 5000 {
		p.Node = nodeName(i)
		reports = append(reports, &report{Progress: p, at: now})
	}
	reply := describeNodes(set, reports, now)
	raw, err := json.Marshal(reply)
	if err != nil || len(raw) > 3<<20 || reply.Models[0].Pods != 5000 {
		t.Errorf("%d bytes, %v; the first model is %+v", len(raw), err, reply.Models[0])
	}
	if last := reply.Nodes[4999]; !last.MoreUses || len(last.Uses) != wire.MaxNodeUses/5000 || last.Uses[0].Model != 199 {
		t.Errorf("the last node has the uses %+v", last.Uses)
	}
}

package tracker

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/rendezvous"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestChoosePreloadNodes(t *testing.T) {
	nodes := []string{"a", "b", "c", "d", "e"}
	ranked := rendezvous.Rank("r", nodes)
	others := ranked[2:]
	tests := []struct {
		name   string
		count  int
		before []string
		state  map[string]candidate
		want   []string
	}{
		{"the first nodes in the order of the model", 2, nil, nil, ranked[:2]},
		{"all live nodes if there are too few", 9, nil, map[string]candidate{"a": {lost: true}}, []string{"b", "c", "d", "e"}},
		{"chosen nodes stay", 2, others[:2], map[string]candidate{ranked[0]: {bytes: 9}}, others[:2]},
		{"a node that is no longer listed is replaced", 2, []string{others[0], "z"}, nil, []string{others[0], ranked[0]}},
		{"a lost node is replaced", 2, others[:2], map[string]candidate{others[0]: {lost: true}, ranked[0]: {bytes: 1}}, []string{others[1], ranked[0]}},
		{"a silent node stays", 1, others[:1], map[string]candidate{others[0]: {silent: true}}, others[:1]},
		{"a silent node is not newly chosen", 1, nil, map[string]candidate{ranked[0]: {silent: true}}, ranked[1:2]},
		{"the node with most of the model comes first", 1, nil, map[string]candidate{others[0]: {bytes: 8}, others[1]: {bytes: 9}}, others[1:2]},
		{"of two nodes with half of the model, the faster one", 1, nil, map[string]candidate{others[0]: {bytes: 9, left: time.Minute}, others[1]: {bytes: 9, left: time.Second}}, others[1:2]},
		{"a node with a full disk is replaced", 1, others[:1], map[string]candidate{others[0]: {faulty: true, bytes: 9}}, ranked[:1]},
		{"a node with a full disk is better than none", 1, nil, map[string]candidate{"a": {faulty: true}, "b": {lost: true}, "c": {lost: true}, "d": {lost: true}, "e": {lost: true}}, []string{"a"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			before := map[string]bool{}
			for _, n := range tt.before {
				before[n] = true
			}
			m := wire.DesiredModel{Reference: "r", Nodes: nodes, NodeCount: tt.count}
			got := slices.Sorted(maps.Keys(choosePreloadNodes(&m, before, func(n string) candidate { return tt.state[n] })))
			want := slices.Sorted(slices.Values(tt.want))
			if !slices.Equal(got, want) {
				t.Errorf("chose %v, want %v", got, want)
			}
		})
	}
}

// report reports the progress of a node with the model m.
func (r *region) report(node string, p wire.ModelProgress) {
	r.t.Helper()
	p.Name, p.Reference, p.Total = "m", "r.example/m:1", 100
	if err := r.client().Report(wait.Context(r.t), wire.Progress{Node: node, Models: []wire.ModelProgress{p}}); err != nil {
		r.t.Fatal(err)
	}
}

// preloading returns which of the nodes are told to preload a model.
func (r *region) preloading(nodes ...string) (has []string) {
	r.t.Helper()
	r.server.expire()
	for _, n := range nodes {
		if len(r.desired(n, "", 0).Models) > 0 {
			has = append(has, n)
		}
	}
	return has
}

// The tracker replaces nodes that are lost or have a full disk. After a restart, it makes the same choice.
func TestNodeCount(t *testing.T) {
	r := newRegion(t, Config{})
	nodes := []string{"n1", "n2", "n3", "n4"}
	m := wire.DesiredModel{Name: "m", Reference: "r.example/m:1", Nodes: nodes, NodeCount: 2}
	r.desire(m)
	if _, err := r.client().Desired(wait.Context(t), "n1", "", 0); err == nil {
		t.Error("the tracker answers a node before all nodes had time to report")
	}
	r.clock.advance(allReportedAfter)
	for _, n := range nodes {
		r.report(n, wire.ModelProgress{State: "Resolving"})
	}
	first := r.preloading(nodes...)
	if len(first) != 2 {
		t.Fatalf("chosen are %v", first)
	}
	for _, n := range first {
		r.report(n, wire.ModelProgress{State: stateReady, Bytes: 100})
	}
	m.Priority = 1 // the desired set changes, but not the choice
	r.desire(m)
	if got := r.preloading(nodes...); !slices.Equal(got, first) {
		t.Fatalf("after another change %v are chosen, before %v", got, first)
	}
	r.report(first[0], wire.ModelProgress{State: stateFailed, Error: "disk full", NodeFault: true})
	second := r.preloading(nodes...)
	if len(second) != 2 || slices.Contains(second, first[0]) || !slices.Contains(second, first[1]) {
		t.Fatalf("after %s failed, %v are chosen, before %v", first[0], second, first)
	}

	r.restart()
	r.desire(m)
	r.client().Close()
	if _, err := r.client().Desired(wait.Context(t), "n1", "", 0); err == nil {
		t.Error("after a restart, the tracker answers a node before all nodes had time to report")
	}
	for _, n := range nodes {
		p := wire.ModelProgress{State: "Resolving"}
		if slices.Contains(second, n) {
			p = wire.ModelProgress{State: stateReady, Bytes: 100}
		}
		r.report(n, p)
	}
	r.clock.advance(allReportedAfter)
	if got := r.preloading(nodes...); !slices.Equal(got, second) {
		t.Fatalf("after a restart %v are chosen, before %v", got, second)
	}
	r.clock.advance(keepProgress + time.Second)
	for _, n := range nodes {
		if n != second[0] {
			r.report(n, wire.ModelProgress{State: "Resolving"})
		}
	}
	if got := r.preloading(nodes...); len(got) != 2 || slices.Contains(got, second[0]) {
		t.Errorf("%s is silent, and chosen are %v", second[0], got)
	}
}

// Until the nodes are chosen, a node does not learn that it should not have the model, and a controller does not learn that
// no node should.
func TestUndecided(t *testing.T) {
	r := newRegion(t, Config{})
	r.desire(wire.DesiredModel{Name: "m", Reference: "r.example/m:1", Nodes: []string{"a", "b"}, NodeCount: 1})
	r.report("a", wire.ModelProgress{State: "Fetching", Bytes: 50})
	r.clock.advance(allReportedAfter)
	if got, err := r.client().Desired(wait.Context(t), "a", "", 0); !errors.Is(err, client.ErrNoDesired) {
		t.Errorf("a node is told %+v, %v", got, err)
	}
	if got := status(t, r.client(), 0, 0); got.Settled {
		t.Errorf("the controller is told %+v", got)
	}
	r.server.expire()
	if got := r.desired("a", "", 0); len(got.Models) != 1 {
		t.Errorf("then the node is told %+v", got)
	}
	if got := status(t, r.client(), 0, 0); !got.Settled || got.Models[0].Wanted != 1 {
		t.Errorf("then the controller is told %+v", got)
	}
}

// While a model is paused, the nodes that have it keep it, and no other node starts.
func TestPaused(t *testing.T) {
	r := newRegion(t, Config{})
	m := wire.DesiredModel{Name: "m", Reference: "r.example/m:1", Nodes: []string{"a", "b"}}
	r.desire(m)
	r.clock.advance(allReportedAfter)
	r.report("a", wire.ModelProgress{State: stateReady, Bytes: 100})
	r.report("b", wire.ModelProgress{State: "Fetching", Bytes: 50})
	m.Paused = true
	r.desire(m)
	if got := r.preloading("a", "b"); !slices.Equal(got, []string{"a"}) {
		t.Errorf("nodes %v preload it, want a", got)
	}
}

// An unfinished model is not among the models. Its nodes keep the finished one.
func TestUnfinishedModel(t *testing.T) {
	r := newRegion(t, Config{})
	nodes := rendezvous.Rank("r.example/m:1", []string{"n1", "n2", "n3"})
	begun := nodes[2]
	m := wire.DesiredModel{Name: "m", Reference: "r.example/m@sha256:1", Nodes: []string{begun}, Login: &wire.Login{Username: "u"}}
	if err := r.client().SetDesired(wait.Context(t), wire.Desired{Models: []wire.DesiredModel{}, Unfinished: []wire.DesiredModel{m}}); err != nil {
		t.Fatal(err)
	}
	r.clock.advance(allReportedAfter)
	for _, n := range nodes {
		r.report(n, wire.ModelProgress{State: "Resolving"})
		set := r.desired(n, "", 0)
		if len(set.Models)+len(set.Images) > 0 || (len(set.Unfinished) == 1) != (n == begun) {
			t.Errorf("%s gets %+v", n, set)
		}
	}
	if got := r.desired(begun, "", 0).Unfinished[0]; got.Login != nil || got.Nodes != nil {
		t.Errorf("a node gets %+v", got)
	}
	if _, err := r.client().Model(wait.Context(t), "m"); !client.IsNoModel(err) {
		t.Errorf("a volume that names it gets %v", err)
	}
	r.desire(wire.DesiredModel{Name: "m", Reference: "r.example/m:1", Nodes: nodes, NodeCount: 1})
	if got := r.preloading(nodes...); !slices.Equal(got, []string{begun}) {
		t.Errorf("%v preload the model, and %s has begun with it", got, begun)
	}
}

package tracker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestPeersAreSentWhenTheyChange(t *testing.T) {
	r := newRegion(t, Config{})
	key := keyOf(1, model.Hash{})
	at := func(name, addr, zone, rack string) *node {
		n := newNode(r, name, addr, key)
		n.a.Zone, n.a.Rack = zone, rack
		return n
	}
	a := at("a", "127.0.0.1:1", "z1", "r1")
	far, zone, rack := at("far", "127.0.0.2:1", "z2", "r1"), at("zone", "127.0.0.3:1", "z1", "r2"), at("rack", "127.0.0.4:1", "z1", "r1")
	expect := func(what string, n *node, want ...string) {
		t.Helper()
		if got := names(n.ask(0).Peers); !slices.Equal(got, want) {
			t.Fatalf("%s: peers %v, want %v", what, got, want)
		}
	}
	expect("alone", a)
	expect("first reply", zone, "a")
	expect("a join", a, "zone")
	expect("nothing new", a)
	rack.a.Complete = true
	expect("a near one", rack, "a", "zone")
	expect("a zone of its own", far)
	got := a.ask(0).Peers
	want := []wire.Peer{
		{Node: "rack", Addr: "127.0.0.4:1", Zone: "z1", Rack: "r1", Complete: true},
		{Node: "zone", Addr: "127.0.0.3:1", Zone: "z1", Rack: "r2"},
	}
	if !slices.Equal(got, want) {
		t.Fatalf("peers %+v, want near ones first: %+v", got, want)
	}
	far.a.Addr = "127.0.0.2:2"
	far.ask(0)
	expect("a new address in another zone", a)
	zone.a.Addr = "127.0.0.3:2"
	zone.ask(0)
	expect("a new address", a, "rack", "zone")
	r.clock.advance(time.Second)
	expect("nothing new later", a)
	for range 10 {
		r.clock.advance(time.Second)
		for _, n := range []*node{far, zone, rack} {
			n.ask(0)
		}
	}
	expect("after a reply that may be lost", a, "rack", "zone")
	// A node that was restarted gets all peers again.
	again := at("a", "127.0.0.1:1", "z1", "r1")
	expect("a fresh process", again, "rack", "zone")
	far.a.Zone = "z1"
	far.ask(0)
	moved := names(a.ask(0).Peers) // the order of equally near peers depends on the node
	if slices.Sort(moved); !slices.Equal(moved, []string{"far", "rack", "zone"}) {
		t.Fatalf("after a move: peers %v", moved)
	}
	far.a.Left = true
	far.ask(0)
	expect("a leave", a, "rack", "zone")
}

func TestChoosePeers(t *testing.T) {
	tests := []struct {
		name             string
		rack, zone, far  int // existing nodes
		fromRack, fromZn int // chosen peers
	}{
		{"nobody", 0, 0, 0, 0, 0},
		{"few", 3, 2, 1, 3, 2},
		{"a full rack", 100, 100, 100, 40, 10},
		{"a full rack alone", 100, 0, 100, 50, 0},
		{"a small zone", 100, 3, 0, 47, 3},
		{"a small rack", 2, 100, 100, 2, 48},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			asker := &participant{peer: wire.Peer{Node: "asker", Zone: "z", Rack: "r"}}
			all := map[string]*participant{"asker": asker}
			add := func(n int, zone, rack string) {
				for range n {
					p := wire.Peer{Node: fmt.Sprint("node-", len(all)), Zone: zone, Rack: rack}
					all[p.Node] = &participant{peer: p, hash: stringHash(p.Node)}
				}
			}
			add(tt.rack, "z", "r")
			add(tt.zone, "z", "s")
			add(tt.far, "y", "r")
			got := choosePeers(asker, all)
			for i, m := range got {
				want := "s"
				if i < tt.fromRack {
					want = "r"
				}
				if m.peer.Zone != "z" || m.peer.Rack != want {
					t.Errorf("peer %d is %+v", i, m.peer)
				}
			}
			if len(got) != tt.fromRack+tt.fromZn {
				t.Errorf("%d peers", len(got))
			}
		})
	}
	same := map[string]*participant{}
	for i := range 3 {
		same[fmt.Sprint(i)] = &participant{peer: wire.Peer{Node: fmt.Sprint(i)}}
	}
	if got := choosePeers(same["0"], same); len(got) != 2 {
		t.Errorf("nodes without a zone must be in the same zone, got %d peers", len(got))
	}
}

// TestPeerGraph checks the graph of all peer lists: every node can reach every other one in its zone, and no node is in too
// many lists.
func TestPeerGraph(t *testing.T) {
	tests := []struct {
		name                string
		nodes, zones, racks int
	}{
		{"one place", 400, 1, 1},
		{"racks larger than a list", 400, 1, 4},
		{"zones larger than a list", 400, 4, 1},
		{"many racks", 400, 3, 40},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			all := map[string]*participant{}
			for i := range tt.nodes {
				p := wire.Peer{Node: fmt.Sprint("node-", i), Zone: fmt.Sprint(i % tt.zones), Rack: fmt.Sprint(i / tt.zones % tt.racks)}
				all[p.Node] = &participant{peer: p, hash: stringHash(p.Node)}
			}
			dialled := map[string]int{}
			neighbours := map[string][]string{}
			for name, m := range all {
				list := choosePeers(m, all)
				if len(list) != wire.MaxPeers {
					t.Fatalf("%s has %d peers", name, len(list))
				}
				seen := map[string]bool{name: true}
				otherRack := false
				for _, p := range list {
					if seen[p.peer.Node] {
						t.Fatalf("%s has %s twice, or itself", name, p.peer.Node)
					}
					seen[p.peer.Node] = true
					if p.peer.Zone != m.peer.Zone || otherRack && p.peer.Rack == m.peer.Rack {
						t.Fatalf("%s has %+v after peers in other racks, or from another zone", name, p.peer)
					}
					otherRack = p.peer.Rack != m.peer.Rack
					dialled[p.peer.Node]++
					neighbours[name] = append(neighbours[name], p.peer.Node)
					neighbours[p.peer.Node] = append(neighbours[p.peer.Node], name)
				}
			}
			for name, n := range dialled {
				if n > 2*wire.MaxPeers {
					t.Errorf("%s is in %d lists", name, n)
				}
			}
			reached := map[string]bool{"node-0": true}
			for queue := []string{"node-0"}; len(queue) > 0; queue = queue[1:] {
				for _, n := range neighbours[queue[0]] {
					if !reached[n] {
						reached[n] = true
						queue = append(queue, n)
					}
				}
			}
			if len(reached) < tt.nodes/tt.zones {
				t.Errorf("the first node reaches %d of %d nodes", len(reached), tt.nodes)
			}
		})
	}
}

func BenchmarkChoosePeers(b *testing.B) {
	all := map[string]*participant{}
	for i := range 1000 {
		name := fmt.Sprint("node-", i)
		all[name] = &participant{peer: wire.Peer{Node: name}, hash: stringHash(name)}
	}
	for b.Loop() {
		choosePeers(all["node-7"], all)
	}
}

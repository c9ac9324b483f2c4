package lease

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// Pieces that no zone has are leased once, from the mirror. Pieces that another zone has are leased once in each zone, from the
// node that is the holder of the fewest leases.
func TestEachPieceEntersAZoneOnce(t *testing.T) {
	s := newScene(t, 12)
	a1, a2 := s.nodeIn("a", "a1"), s.nodeIn("a", "a2")
	b1, b2 := s.nodeIn("b", "b1"), s.nodeIn("b", "b2")
	c := s.nodeIn("c", "c")
	imports := func(n *actor, count int, pieces []int, from ...string) {
		t.Helper()
		want := Want{Imports: count}
		if from[0] == "" {
			want = Want{Mirror: count}
		}
		if got := n.take(want); !slices.Equal(got, pieces) || !slices.Equal(n.from, from) {
			t.Fatalf("%s gets %v from %q, want %v from %q", n.name, got, n.from, pieces, from)
		}
	}
	imports(a1, 2, []int{0, 1}, "", "")
	imports(b1, 1, []int{2}, "") // zone a is fetching 0 and 1
	a1.has(0, 1)
	imports(b1, 1, []int{0}, "a1")
	imports(b2, 1, []int{1}, "a1")
	imports(c, 2, []int{0, 1}, "a1", "a1")
	a2.has(0, 1)
	b1.has(2)
	c.has(0, 1)
	imports(a2, 1, []int{2}, "b1")
	imports(c, 1, []int{2}, "b1")
	// A node that is doubted is not a holder. If all nodes with the piece are doubted, the piece comes from the mirror.
	b2.doubts = []string{"a1", "a2"}
	b2.open = nil
	s.pass(1500*time.Millisecond, a1, a2, b1, b2, c)
	if st := s.table.Counts(); st.Dropped != 1 || st.Imports != 6 || st.First != 3 {
		t.Fatalf("%+v", st)
	}
	imports(b2, 1, []int{1}, "c")
	b2.doubts = []string{"a1", "a2", "c"}
	b2.open = nil
	s.pass(1500*time.Millisecond, a1, a2, b1, b2, c)
	imports(c, 1, []int{3}, "")
	if got := b2.take(Want{Imports: 2}); len(got) > 0 {
		t.Fatalf("b2 gets %v from %q, but doubts all nodes that have the piece", got, b2.from)
	}
	if got := b2.take(Want{Mirror: 1, Imports: 1}); !slices.Equal(got, []int{1}) || b2.from[0] != "" {
		t.Fatalf("b2 gets %v from %q, want 1 from the mirror", got, b2.from)
	}
	// A node that moves to another zone takes its pieces along.
	b1.zone = "a"
	b1.report()
	if z := b2.s.table.nodes["b2"].zone; z.nodes != 1 || z.holders[2] != 0 || s.table.nodes["b1"].zone.name != "a" {
		t.Errorf("%+v", z)
	}
}

// A piece need not spread in other zones before its node leases more. A piece that a node in another zone hangs on is leased
// again.
func TestEachPieceEntersAZoneOnceDoNotWaitForEachOther(t *testing.T) {
	s := newScene(t, 40)
	a1, a2, b := s.nodeIn("a", "a1"), s.nodeIn("a", "a2"), s.nodeIn("b", "b")
	s.nodeIn("b", "b2")
	for p := range 39 {
		a1.wants(1, p)
		s.pass(100*time.Millisecond, a1, a2, b)
		a1.has(p)
		a2.has(p)
	}
	if got := b.take(Want{Imports: 1}); !slices.Equal(got, []int{0}) {
		t.Fatalf("b imports %v, want 0", got)
	}
	b.open = nil
	last := s.nodeIn("c", "hangs", 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19,
		20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38)
	last.wants(1, 39)
	a1.wants(1)
	for range 80 {
		s.pass(500*time.Millisecond, a1, a2, b, last)
		if got := a1.lease(1); len(got) > 0 {
			if got[0] != 39 || a1.from[0] != "" {
				t.Errorf("leased %v from %q", got, a1.from)
			}
			return
		}
	}
	t.Errorf("no other node gets the piece that a node in another zone hangs on: %+v", s.table.Counts())
}

// Nodes that wait for the mirror can still lease what other zones have.
func TestImportsWhileTheMirrorStalls(t *testing.T) {
	s := newScene(t, 40)
	var a, b []*actor
	for i := range 6 {
		a, b = append(a, s.nodeIn("a", fmt.Sprint("a", i))), append(b, s.nodeIn("b", fmt.Sprint("b", i)))
	}
	alive := append(slices.Clone(a), b...)
	a[0].wants(2, 0, 1)
	for _, n := range alive[1:] {
		n.take(Want{Mirror: 2, Imports: 2})
	}
	if z := s.table.zones[1]; z.mirrorLeases < z.cfg.BusyLeases {
		t.Fatalf("zone b has %d open leases, the test needs %d", z.mirrorLeases, z.cfg.BusyLeases)
	}
	s.pass(400*time.Millisecond, alive...)
	a[0].has(0, 1, 39)               // a0 now also has the last piece
	s.pass(30*time.Second, alive...) // the mirror stalls
	b[0].wants(1)
	for i, want := range []int{0, 1, 39} {
		if got := b[i].take(Want{Mirror: 1, Imports: 1}); !slices.Equal(got, []int{want}) || b[i].from[0] != "a0" {
			t.Errorf("%s gets %v from %q, want %d from a0", b[i].name, got, b[i].from, want)
		}
	}
}

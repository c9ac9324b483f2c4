package lease

import (
	"strconv"
	"testing"
	"time"
)

func TestOvertakenLeasesLapse(t *testing.T) {
	s := newScene(t, 200)
	hung, busy := s.node("hung"), s.node("busy")
	hung.wants(1, 0)
	stuckAfter := patience(100 * time.Millisecond)
	busy.wants(1, 1)
	s.pass(100*time.Millisecond, hung, busy)
	busy.has(1)
	hung.has(1)
	busy.wants(1, 2)
	s.pass(stuckAfter, hung, busy)
	if st := s.table.Counts(); st.Lapsed != 0 {
		t.Fatal("a lease lapsed too early")
	}
	s.pass(time.Second, hung, busy)
	if st := s.table.Counts(); st.Lapsed != 1 {
		t.Fatalf("stats %+v, want one lapsed lease", st)
	}
	hung.wants(1, 3) // not piece 0, for which it still has the lapsed lease
	busy.wants(1, 0)
	// The piece can still arrive. It must not be counted twice.
	hung.has(0)
	busy.has(0)
}

// The frontier keeps only completions that no other one exceeds in both piece and number.
func TestFrontier(t *testing.T) {
	var p frontier
	for _, c := range []completion{{piece: 5, number: 5}, {piece: 3, number: 3}, {piece: 9, number: 2}, {piece: 1, number: 8}} {
		p.add(c)
	}
	if len(p) != 3 || p[0].piece != 1 || p[1].piece != 5 || p[2].piece != 9 {
		t.Fatalf("frontier %+v, want pieces 1, 5 and 9", p)
	}
	tests := []struct {
		piece  int
		number uint64
		want   bool
	}{
		{piece: 4, number: 4, want: true},
		{piece: 5, number: 4, want: false},
		{piece: 8, number: 1, want: true},
		{piece: 0, number: 7, want: true},
		{piece: 0, number: 9, want: false},
		{piece: 6, number: 3, want: false},
	}
	for _, tt := range tests {
		if got := p.overtakes(tt.piece, tt.number); got != tt.want {
			t.Errorf("overtakes(%d, %d) = %v", tt.piece, tt.number, got)
		}
	}
	p.add(completion{piece: 10, number: 10})
	if len(p) != 1 {
		t.Errorf("frontier %+v, want only the completion that exceeds all others", p)
	}
}

// While the mirror stalls, no lease ends and none lapses, however long it takes.
func TestMirrorStalls(t *testing.T) {
	s := newScene(t, 4)
	a, b := s.node("a"), s.node("b")
	a.wants(2, 0, 1)
	b.wants(2, 2, 3)
	s.pass(29*time.Second, a, b)
	a.wants(1)
	b.wants(1)
	if st := s.table.Counts(); st.Lapsed+st.Repeated+st.Dropped != 0 {
		t.Fatalf("stats %+v while the mirror stalls", st)
	}
}

func TestSlowLeasesAreRepeatedAtTheEnd(t *testing.T) {
	s := newScene(t, 8)
	slow, a := s.node("slow"), s.node("a")
	slow.wants(3, 0, 1, 2)
	for p := 3; p < 8; p++ {
		a.wants(1, p)
		s.pass(100*time.Millisecond, slow, a)
		a.has(p)
		slow.has(p)
	}
	a.wants(1) // the oldest lease is only half a second old
	s.pass(time.Second, slow, a)
	a.wants(2, 0) // the oldest lease; of 8 pieces, one may be repeated early
	if st := s.table.Counts(); st.Repeated != 1 || st.First != 8 {
		t.Fatalf("stats %+v", st)
	}
	s.pass(time.Second, slow, a)
	slow.has(0)
	a.has(0)
	a.wants(1)
	// The other leases of the slow node are repeated when they hang.
	s.pass(40*time.Second, slow, a)
	a.wants(3, 1) // a counts as slow after its last fetch, and gets one piece at a time
	a.has(1)
	a.wants(1, 2)
	a.has(2)
	if st := s.table.Counts(); st.Held != 8 {
		t.Fatalf("stats %+v, want all held", st)
	}
}

func TestLargeSwarmRepeatsSooner(t *testing.T) {
	for nodes, want := range map[int][]int{largeSwarm - 1: nil, largeSwarm: {0}} {
		s := newScene(t, 2)
		for i := range nodes {
			s.node(strconv.Itoa(i))
		}
		lost, a := s.nodes[0], s.nodes[1]
		lost.wants(1, 0)
		a.wants(1, 1)
		s.pass(100*time.Millisecond, a)
		a.has(1)
		s.pass(minRepeatAge/2, a)
		a.wants(1, want...)
	}
}

// The last pieces are leased to a node that hangs. Nothing overtakes them, so they do not lapse. One of them is repeated early,
// the others after hangTime.
func TestHangingLeasesAreAllRepeated(t *testing.T) {
	s := newScene(t, 5)
	hung, a := s.node("hung"), s.node("a")
	for p := range 2 {
		a.wants(1, p)
		s.pass(100*time.Millisecond, hung, a)
		a.has(p)
		hung.has(p)
	}
	hung.wants(3, 2, 3, 4)
	s.pass(2*time.Second, hung, a)
	a.wants(3, 2)
	a.has(2)
	s.pass(28*time.Second, hung, a)
	a.wants(3)
	s.pass(5*time.Second, hung, a)
	a.wants(3, 3, 4)
	a.has(3)
	// The second lease of piece 4 hangs too, so a third node gets the piece.
	c := s.node("c")
	c.wants(1)
	s.pass(40*time.Second, hung, a, c)
	c.wants(1, 4)
	if st := s.table.Counts(); st.Repeated != 4 {
		t.Fatalf("stats %+v", st)
	}
}

// A node claims to have all pieces, and sends none. The nodes that are stuck lease the pieces, one node for each piece.
func TestNodeThatLiesAboutItsPieces(t *testing.T) {
	s := newScene(t, 4)
	s.node("liar", 0, 1, 2, 3)
	liar, a, b := s.nodes[0], s.node("a"), s.node("b")
	a.wants(4)
	a.stuck, b.stuck = []int{0, 1}, []int{1, 0, 99, -1}
	a.wants(1, 0)
	b.wants(4, 1)
	a.wants(1)
	s.pass(time.Second, liar, a, b)
	a.stuck, b.stuck = []int{1}, []int{0}
	a.has(0)
	b.has(1)
	a.wants(1) // b has piece 1 now, and sends it to a
	b.wants(1)
	if st := s.table.Counts(); st.Rescues != 2 || st.First != 0 {
		t.Fatalf("stats %+v", st)
	}
	// If a does not get the piece from b either, it is leased again.
	s.pass(15*time.Second, liar, a, b)
	a.wants(1, 1)
	// If the node with the new lease dies, the next stuck node gets one.
	b.stuck = []int{2}
	b.wants(1, 2)
	a.stuck = []int{2}
	a.wants(1)
	s.table.Remove("b")
	a.wants(1, 2)
}

// A node that doubts others leases what only they have.
func TestDoubtedNodes(t *testing.T) {
	s := newScene(t, 5)
	liar, a, b := s.node("liar", 0, 1, 2, 3), s.node("a", 1), s.node("b")
	a.wants(1, 4)
	b.doubts = []string{"liar", "nobody", "b"}
	b.wants(2, 0, 2) // a has piece 1, and is fetching 4
	a.wants(2)       // a does not doubt the liar yet
	a.doubts = []string{"liar"}
	a.wants(2, 3)
	a.has(3, 4)
	b.has(0, 2)
	// b doubts a too. But a has just fetched 3 and 4, so b may still get them from a.
	b.doubts = []string{"liar", "a"}
	b.wants(3, 1)
	s.pass(6*time.Second, liar, a, b)
	b.wants(3, 3, 4)
	b.has(1, 3, 4)
	b.doubts = nil
	b.wants(1)
	if st := s.table.Counts(); st.First != 1 || st.Rescues != 6 {
		t.Fatalf("stats %+v", st)
	}
}

func TestNodeThatIsBehindGetsNoDoubtedPieces(t *testing.T) {
	s := newScene(t, 6)
	s.node("unasked", 0)
	s.node("a", 1, 2, 3, 4, 5)
	late := s.node("late")
	late.doubts = []string{"unasked"}
	late.wants(1)
	late.has(1, 2)
	late.wants(1, 0)
}

package lease

import (
	"slices"
	"testing"
	"time"
)

func TestUnspreadPiecesDelayANode(t *testing.T) {
	s := newScene(t, 100)
	s.table.cfg.MaxUnspread, s.table.cfg.BusyLeases = 3, 1
	a, b, c := s.node("a"), s.node("b"), s.node("c")
	fetched := func(p int) {
		a.wants(1, p)
		s.pass(400*time.Millisecond, a, b, c)
		a.has(p)
	}
	b.wants(1, 0)
	fetched(1)
	fetched(2)
	fetched(3) // now a has three unspread pieces, the limit
	a.wants(1)
	c.has(1) // half of the other nodes have piece 1
	fetched(4)
	a.wants(1)
	// If the pieces never spread, a may continue after a while, so that the mirror is not idle.
	b.has(0)
	c.wants(1, 5)
	s.pass(8*time.Second, a, b, c)
	a.wants(1, 6)
}

// A fast node does not wait until slow nodes have taken its pieces. It does wait for nodes that are behind only because
// its own uplink is slow.
func TestLaggardsDelayNobody(t *testing.T) {
	for name, c := range map[string]struct {
		othersTake time.Duration // for a lease
		waits      bool
	}{
		"the others have slow downlinks": {time.Second, false},
		"the others have fast downlinks": {100 * time.Millisecond, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, 100)
			s.table.cfg.MaxUnspread, s.table.cfg.BusyLeases = 12, 1
			a, b, other := s.node("a"), s.node("b"), s.node("c")
			b.wants(1, 0)
			other.wants(1, 1)
			s.pass(c.othersTake, a, b, other)
			b.has(0)
			other.has(1)
			b.wants(1, 2) // keeps the mirror busy
			for range 40 {
				got := a.lease(1)
				s.pass(100*time.Millisecond, a, b, other)
				a.has(got...)
			}
			if held := s.table.nodes["a"].held; (held <= 12) != c.waits {
				t.Errorf("the fast node has fetched %d pieces that nobody has taken", held)
			}
		})
	}
}

// While the mirror is not busy, a node need not wait for its pieces to spread, and may fetch several pieces. Then it may
// fetch one.
func TestIdleMirror(t *testing.T) {
	s := newScene(t, 100)
	s.table.cfg.MaxUnspread, s.table.cfg.BusyLeases = 3, 2
	a, b := s.node("a"), s.node("b")
	a.wants(3, 0, 1) // two leases keep the mirror busy
	b.wants(3, 2)
	s.pass(400*time.Millisecond, a, b)
	b.has(2)
	a.has(0)
	a.wants(1, 3)
	a.wants(1)
	a.has(1, 3)
	for unspread := 3; unspread < 20; unspread++ {
		got := a.lease(1)
		if len(got) != 1 {
			t.Fatalf("a has to wait with %d unspread pieces, although the mirror is idle", unspread)
		}
		s.pass(400*time.Millisecond, a, b)
		a.has(got...)
	}
}

// Other nodes go on while one waits for its pieces to spread.
func TestSlowUplinkDelaysNobody(t *testing.T) {
	s := newScene(t, 100)
	s.table.cfg.MaxUnspread, s.table.cfg.BusyLeases = 3, 1
	slow, quick := s.node("slow"), s.node("quick")
	for p := range 3 {
		slow.wants(1, p)
		s.pass(time.Second, slow, quick)
		slow.has(p)
	}
	for p := 3; p < 30; p++ {
		quick.wants(1, p)
		slow.wants(1)
		quick.has(p)
		slow.has(p)
	}
}

// A node may have as many unspread pieces as it fetches in one interval, because no other node can have reported them.
func TestFastLinks(t *testing.T) {
	s := newScene(t, 200)
	quick, other := s.node("quick"), s.node("other")
	quick.wants(1, 0)
	s.pass(50*time.Millisecond, quick, other)
	quick.has(0)
	quick.wants(5, 1, 2, 3, 4, 5)
	quick.has(1, 2, 3, 4, 5)
	if got := s.table.cfg.maxUnspread(50 * time.Millisecond); got != 10 {
		t.Errorf("%d pieces may be unspread at 50 ms for each piece, want 10", got)
	}
}

// All nodes wait for what a slow node fetches. So it leases fewer pieces at a time, and none at the end. But it gets pieces if
// the faster nodes hang. A node that is busy catching up does not count as slow.
func TestSlowNode(t *testing.T) {
	s := newScene(t, 100)
	a, b, slow := s.node("a"), s.node("b"), s.node("slow")
	alive := []*actor{a, b, slow}
	has := func(p int) {
		for _, n := range alive {
			if n != slow {
				n.has(p)
			}
		}
	}
	next := 0
	lease := func(n *actor, count int) {
		t.Helper()
		got := n.lease(count)
		if !slices.Equal(got, []int{next}) {
			t.Fatalf("%s is leased %v, want %d", n.name, got, next)
		}
		next++
	}
	rounds := func(count int) {
		t.Helper()
		for range count {
			for _, n := range []*actor{a, b} {
				lease(n, 1)
				s.pass(100*time.Millisecond, alive...)
				has(next - 1)
			}
		}
	}
	lease(slow, 1)
	rounds(5)
	slow.has(0)
	slow.wants(3) // its piece has to spread first
	has(0)
	lease(slow, 3) // one at a time, because it takes ten times as long as the others
	late := s.node("late")
	alive = append(alive, late)
	lease(late, 1)
	rounds(8)
	late.has(late.open[0])
	has(12)
	slow.has(slow.open[0])
	has(11)
	for next < 90 {
		rounds(1)
	}
	lease(late, 1)
	lease(a, 1)
	slow.wants(1)                 // the piece would come too late
	s.pass(time.Minute, alive...) // the other nodes hang
	lease(slow, 1)
}

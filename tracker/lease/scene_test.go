package lease

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/tracker/wire"
)

// scene is a Table with a clock, and nodes that repeat their reports. Its methods read like a story: a.wants(2, 0, 1) means
// that node a asks for two pieces and must get 0 and 1.
type scene struct {
	t     *testing.T
	table *Table
	now   time.Time
	nodes []*actor
}

// actor is a node in a scene.
type actor struct {
	s      *scene
	name   string
	zone   string
	have   bitmap.Bitmap
	open   []int
	stuck  []int
	doubts []string
	from   []string // holders of the last leases; "" is the mirror
}

func newScene(t *testing.T, pieces int) *scene {
	s := &scene{t: t, now: time.Unix(1_700_000_000, 0)}
	s.table = New(pieces, Config{}, time.Time{})
	t.Cleanup(func() { check(t, s.table) })
	return s
}

func (s *scene) node(name string, have ...int) *actor { return s.nodeIn("", name, have...) }

func (s *scene) nodeIn(zone, name string, have ...int) *actor {
	n := &actor{s: s, name: name, zone: zone, have: bitmap.New(s.table.pieces)}
	for _, p := range have {
		n.have.Set(p)
	}
	s.nodes = append(s.nodes, n)
	n.report()
	return n
}

func (n *actor) report() {
	n.s.table.Expire(n.s.now)
	n.s.table.Update(n.name, Report{Zone: n.zone, Have: slices.Clone(n.have), Open: n.open, Stuck: n.stuck, Doubts: n.doubts}, n.s.now)
}

// lease asks for leases from the mirror, and reports them as open from then on.
func (n *actor) lease(count int) []int { return n.take(Want{Mirror: count}) }

// take asks for leases, and reports them as open from then on. It returns their pieces.
func (n *actor) take(want Want) []int {
	n.report()
	leases, _ := n.s.table.LeasePieces(n.name, want, n.s.now)
	var pieces []int
	n.from = nil
	for _, l := range leases {
		pieces, n.from = append(pieces, l.Piece), append(n.from, l.From)
	}
	n.open = append(n.open, pieces...)
	return pieces
}

// piecesOf returns the pieces of the leases that LeasePieces returned.
func piecesOf(leases []wire.Lease, _ time.Duration) (out []int) {
	for _, l := range leases {
		out = append(out, l.Piece)
	}
	return out
}

// wants fails the test unless n asks for count pieces from the mirror and gets exactly the pieces in want.
func (n *actor) wants(count int, want ...int) {
	n.s.t.Helper()
	if got := n.lease(count); !slices.Equal(got, want) {
		n.s.t.Fatalf("%s asks for %d at %v and gets %v, want %v", n.name, count, n.s.now.Format("04:05.000"), got, want)
	}
}

// has gives n pieces, and reports them.
func (n *actor) has(pieces ...int) {
	for _, p := range pieces {
		n.have.Set(p)
		n.open = slices.DeleteFunc(n.open, func(o int) bool { return o == p })
	}
	n.report()
}

// pass lets time pass. The nodes in alive report every half second.
func (s *scene) pass(d time.Duration, alive ...*actor) {
	for end := s.now.Add(d); s.now.Before(end); {
		s.now = s.now.Add(min(500*time.Millisecond, end.Sub(s.now)))
		for _, n := range alive {
			n.report()
		}
	}
}

// check compares all counts of a Table with what its nodes have and lease.
func check(t *testing.T, table *Table) {
	t.Helper()
	holders, leases := make([]int32, table.pieces), make([]int32, table.pieces)
	serves := map[*node]int{}
	nodes, complete, held := 0, 0, 0
	for _, z := range table.zones {
		checkZone(t, z)
		nodes += z.nodes
		complete += z.complete
		for p := range table.pieces {
			holders[p] += z.holders[p]
		}
	}
	for _, n := range table.nodes {
		for p, l := range n.open {
			if l.holder != nil {
				serves[l.holder]++
			} else if !l.lapsed {
				leases[p]++
			}
		}
	}
	for _, n := range table.nodes {
		if n.exports != serves[n] {
			t.Errorf("%d pieces are leased from %s, counted as %d", serves[n], n.name, n.exports)
		}
	}
	if len(table.nodes) == 0 {
		holders, leases = nil, nil
	}
	if !slices.Equal(holders, table.holders) || !slices.Equal(leases, table.mirrorLeases) {
		t.Errorf("holders %v and leases %v, counted as %v and %v", holders, leases, table.holders, table.mirrorLeases)
	}
	for _, h := range holders {
		if h > 0 {
			held++
		}
	}
	if nodes != len(table.nodes) || complete != table.complete || held != table.counts.Held {
		t.Errorf("%d nodes, complete %d, held %d; counted as %d, %d, %d", nodes, complete, held, len(table.nodes), table.complete, table.counts.Held)
	}
}

func checkZone(t *testing.T, z *zone) {
	t.Helper()
	pieces := z.table.pieces
	holders, leases := make([]int32, pieces), make([]int32, pieces)
	var nodes, complete, open int
	for _, n := range z.table.nodes {
		if n.zone != z {
			continue
		}
		nodes++
		count := 0
		for p := range pieces {
			if n.have.has(p) {
				holders[p]++
				count++
			}
		}
		if count != n.held {
			t.Errorf("%s holds %d pieces, counted as %d", n.name, count, n.held)
		}
		if count == pieces {
			complete++
		}
		for p, l := range n.open {
			open++
			if l.node != n || l.piece != p || n.have.has(p) {
				t.Errorf("lease of %d by %s is wrong: %+v", p, n.name, l)
			}
			if !l.lapsed {
				leases[p]++
			}
		}
	}
	for p := range pieces {
		free := holders[p] == 0 && leases[p] == 0
		if z.holders[p] != holders[p] || z.leases[p] != leases[p] || z.free.has(p) != free {
			t.Errorf("piece %d has %d holders, %d leases, free %v; counted as %d, %d, %v",
				p, holders[p], leases[p], free, z.holders[p], z.leases[p], z.free.has(p))
		}
		if free && p < z.cursor {
			t.Errorf("free piece %d is below the cursor %d", p, z.cursor)
		}
	}
	if nodes == 0 || nodes != z.nodes || complete != z.complete || open != z.open.Len() {
		t.Errorf("nodes %d, complete %d, open %d; counted as %d, %d, %d", nodes, complete, open,
			z.nodes, z.complete, z.open.Len())
	}
}

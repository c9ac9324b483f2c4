package lease

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/tracker/wire"
)

// plan describes a simulated distribution.
type plan struct {
	nodes, pieces int
	slow          int           // nodes with a tenth of the speed
	late          time.Duration // nodes join within this time
	kills         int           // nodes that die during the transfer
	revive        bool          // killed nodes return with the pieces that they had
	liars         int           // nodes that claim to have all pieces and send none
	lossy         float64       // share of the requests and of the replies that are lost
	restarts      int           // of the tracker
	stalls        bool          // the mirror sends nothing for a while
	zones         int           // 0 means one
}

const step = 20 * time.Millisecond

// world simulates nodes and the mirror around a Table, in virtual time. The mirror has the bandwidth of one node.
type world struct {
	plan
	t             *testing.T
	r             *rand.Rand
	table         *Table
	now           time.Time
	begun         time.Time
	nodes         []*peer
	sent          float64          // pieces that the mirror sent; unfinished ones count in part
	imports       float64          // pieces that were sent to another zone
	failedImports int              // imports that failed
	orphans       int              // pieces that only killed nodes had
	sum           wire.SwarmCounts // counts before the last restart
	stall         [2]time.Duration
}

// peer is a simulated node.
type peer struct {
	name  string
	zone  string
	join  time.Duration
	speed float64 // pieces per second in each direction
	liar  bool

	dead    bool
	here    bool          // it has joined and lives
	back    time.Duration // when it returns
	have    bitmap.Bitmap
	held    int
	open    []int
	from    map[int]*peer // holders of the open imports
	broken  []string      // holders that sent nothing
	part    float64       // received part of the first open lease
	down    float64       // how many pieces the link can transfer now
	up      float64
	beat    time.Time
	ask     time.Time
	share   int
	arrived bitmap.Bitmap     // pieces that have ever reached the zone; its nodes share the bitmap
	offered map[int]time.Time // pieces that the node lacks, and since when no honest node could send them
}

func newWorld(t *testing.T, p plan, seed uint64) *world {
	w := &world{plan: p, t: t, r: rand.New(rand.NewPCG(seed, 7)), begun: time.Unix(1_700_000_000, 0)}
	w.now = w.begun
	w.table = New(p.pieces, Config{}, time.Time{})
	arrived := make([]bitmap.Bitmap, max(p.zones, 1))
	for zone := range arrived {
		arrived[zone] = bitmap.New(p.pieces)
	}
	for i := range p.nodes + p.liars {
		n := &peer{name: fmt.Sprint("n", i), speed: 20, have: bitmap.New(p.pieces), offered: map[int]time.Time{}, from: map[int]*peer{}}
		n.arrived = arrived[i%len(arrived)]
		if p.zones > 0 {
			n.zone = fmt.Sprint("z", i%p.zones)
		}
		if p.late > 0 {
			n.join = time.Duration(w.r.Int64N(int64(p.late)))
		}
		if i < p.slow {
			n.speed /= 10
		}
		if i >= p.nodes {
			n.liar = true
		}
		w.nodes = append(w.nodes, n)
	}
	if p.stalls {
		w.stall = [2]time.Duration{time.Second, 20 * time.Second}
	}
	return w
}

func (w *world) elapsed() time.Duration { return w.now.Sub(w.begun) }

// run simulates until every honest live node has all pieces. It fails if that takes too long.
func (w *world) run() {
	natural := time.Duration(float64(w.pieces) / 20 * float64(time.Second))
	limit := 3*natural + w.late + w.stall[1] + 3*time.Minute
	if w.slow > 0 {
		limit += 9 * natural
	}
	killAt, restartAt := w.randomTimes(w.kills, natural), w.randomTimes(w.restarts, natural)
	for !w.done() {
		if w.elapsed() > limit {
			w.t.Fatalf("%+v: not done after %v: %s, %+v", w.plan, limit, w.progress(), w.table.Counts())
		}
		w.now = w.now.Add(step)
		if len(killAt) > 0 && w.elapsed() > killAt[0] {
			killAt = killAt[1:]
			w.kill()
		}
		if len(restartAt) > 0 && w.elapsed() > restartAt[0] {
			restartAt = restartAt[1:]
			w.restart()
		}
		for _, n := range w.nodes {
			if n.dead && n.back > 0 && w.elapsed() > n.back {
				n.dead, n.back = false, 0
			}
			n.here = !n.dead && w.elapsed() >= n.join
		}
		w.fetchLeases()
		w.exchangePieces()
		for _, i := range w.r.Perm(len(w.nodes)) {
			w.report(w.nodes[i])
		}
		if w.elapsed()%time.Second == 0 {
			check(w.t, w.table)
		}
	}
	check(w.t, w.table)
}

// randomTimes returns n sorted random times for events.
func (w *world) randomTimes(n int, within time.Duration) []time.Duration {
	var all []time.Duration
	for range n {
		all = append(all, w.late/2+time.Duration(w.r.Int64N(int64(within))))
	}
	slices.Sort(all)
	return all
}

func (w *world) done() bool {
	for _, n := range w.nodes {
		if !n.dead && !n.liar && n.held < w.pieces {
			return false
		}
	}
	return true
}

func (w *world) progress() string {
	text := ""
	for _, n := range w.nodes {
		text += fmt.Sprintf(" %s %d open %v dead %v;", n.name, n.held, n.open, n.dead)
	}
	return text
}

// kill ends a random honest node, unless it is the last one.
func (w *world) kill() {
	var alive []*peer
	for _, n := range w.nodes {
		if n.here && !n.liar {
			alive = append(alive, n)
		}
	}
	if len(alive) < 2 {
		return
	}
	n := alive[w.r.IntN(len(alive))]
	n.dead, n.here = true, false
	w.countPart(n)
	n.open, n.from = nil, map[int]*peer{}
	if w.revive {
		n.back = w.elapsed() + time.Duration(w.r.Int64N(int64(4*time.Second)))
	}
	for p := range w.pieces {
		if n.have.Has(p) && w.holder(p) == nil {
			w.orphans++
		}
	}
}

// restart replaces the Table by an empty one.
func (w *world) restart() {
	s := w.table.Counts()
	w.sum.Lost += s.Lost
	w.sum.Dropped += s.Dropped
	w.sum.Lapsed += s.Lapsed
	w.sum.Repeated += s.Repeated
	w.sum.Rescues += s.Rescues
	w.table = New(w.pieces, Config{}, w.now.Add(6*time.Second))
}

// holder returns a random honest live node that has piece p, or nil.
func (w *world) holder(p int) *peer {
	return w.find(func(n *peer) bool { return n.have.Has(p) })
}

// holderInZone is holder for the nodes in the zone of to.
func (w *world) holderInZone(to *peer, p int) *peer {
	start := w.r.IntN(len(w.nodes))
	if !to.arrived.Has(p) { // the usual case: searching for such pieces would take most of the time
		return nil
	}
	return w.findFrom(start, func(n *peer) bool { return n.have.Has(p) && n.zone == to.zone })
}

// find returns a random honest live node for which good is true, or nil.
func (w *world) find(good func(*peer) bool) *peer {
	return w.findFrom(w.r.IntN(len(w.nodes)), good)
}

func (w *world) findFrom(start int, good func(*peer) bool) *peer {
	for i := range w.nodes {
		n := w.nodes[(start+i)%len(w.nodes)]
		if n.here && !n.liar && good(n) {
			return n
		}
	}
	return nil
}

// importFails counts an import that did not arrive. The node then fetches the piece from the mirror.
func (w *world) importFails(n *peer, from string) {
	n.broken = append(n.broken, from)
	w.failedImports++
}

// countPart counts the bytes that n received of its first open lease.
func (w *world) countPart(n *peer) {
	if len(n.open) > 0 && n.from[n.open[0]] != nil {
		w.imports += n.part
	} else {
		w.sent += n.part
	}
	n.part = 0
}

// givePiece gives n the piece p.
func (w *world) givePiece(n *peer, p int) {
	n.have.Set(p)
	n.arrived.Set(p)
	n.held++
	delete(n.offered, p)
	if i := slices.Index(n.open, p); i >= 0 {
		if i == 0 {
			w.countPart(n) // the received part is either the whole piece or wasted
		}
		n.open = slices.Delete(n.open, i, i+1)
		delete(n.from, p)
	}
	n.ask = w.now
}

// fetchLeases moves the leased pieces. The nodes share the link of the mirror. Each node fetches one piece at a time. An import uses
// the uplink of its holder. If the holder does not deliver, the node turns to the mirror.
func (w *world) fetchLeases() {
	var busy []*peer
	for _, n := range w.nodes {
		if !n.here || len(n.open) == 0 {
			continue
		}
		from := n.from[n.open[0]]
		switch {
		case from == nil:
			busy = append(busy, n)
		case !from.here || from.liar || !from.have.Has(n.open[0]):
			w.countPart(n)
			delete(n.from, n.open[0])
			w.importFails(n, from.name)
		default:
			part := max(0, min(n.speed*step.Seconds(), from.up, 1-n.part))
			from.up -= part
			if n.part += part; n.part > 0.9999 {
				n.part = 1
				w.givePiece(n, n.open[0])
			}
		}
	}
	if w.elapsed() >= w.stall[0] && w.elapsed() < w.stall[1] {
		return
	}
	for _, n := range busy {
		n.part += min(n.speed, 20/float64(len(busy))) * step.Seconds()
		if n.part >= 1 {
			n.part = 1
			w.givePiece(n, n.open[0])
		}
	}
}

// exchangePieces moves whole pieces between honest nodes of a zone, as far as the links of both nodes allow.
func (w *world) exchangePieces() {
	for _, n := range w.nodes {
		n.down = min(2, n.down+n.speed*step.Seconds())
		n.up = min(2, n.up+n.speed*step.Seconds())
	}
	for _, i := range w.r.Perm(len(w.nodes)) {
		n := w.nodes[i]
		if !n.here || n.liar || n.down < 1 || n.held == w.pieces {
			continue
		}
		at := w.r.IntN(w.pieces)
		for i := range w.pieces {
			p := (at + i) % w.pieces
			if n.have.Has(p) || slices.Contains(n.open, p) {
				continue
			}
			from := w.holderInZone(n, p)
			if from == nil || from.up < 1 {
				continue
			}
			from.up--
			n.down--
			w.givePiece(n, p)
			break
		}
	}
}

// report lets n report and ask for leases, if its interval has ended or it can begin another lease.
func (w *world) report(n *peer) {
	want := Want{Mirror: 2 - len(n.open) + len(n.from), Imports: 2 - len(n.from)}
	wants := (want.Mirror > 0 || want.Imports > 0) && n.held < w.pieces && !n.liar
	if !n.here || w.now.Before(n.beat) && (!wants || w.now.Before(n.ask)) {
		return
	}
	interval := w.table.cfg.Interval
	if n.held == w.pieces || n.liar {
		interval = w.table.cfg.IdleInterval
	}
	n.beat, n.ask = w.now.Add(interval), w.now.Add(interval)
	lost := w.r.Float64() < w.lossy
	if lost {
		n.beat = w.now.Add(500 * time.Millisecond)
		return
	}
	have := n.have
	if n.liar {
		have = bitmap.Full(w.pieces)
	}
	w.table.Expire(w.now)
	w.table.Update(n.name, Report{Zone: n.zone, Have: slices.Clone(have), Open: n.open, Stuck: w.stuck(n), Doubts: n.broken}, w.now)
	if !wants {
		return
	}
	leases, retry := w.table.LeasePieces(n.name, want, w.now)
	for _, l := range leases {
		w.checkLease(n, l)
	}
	if w.r.Float64() < w.lossy {
		return // the reply is lost
	}
	n.ask = w.now.Add(retry)
	for _, l := range leases {
		n.open = append(n.open, l.Piece)
		if l.From != "" {
			n.from[l.Piece] = w.find(func(o *peer) bool { return o.name == l.From })
			if n.from[l.Piece] == nil { // the holder is dead or a liar
				delete(n.from, l.Piece)
				w.importFails(n, l.From)
			}
		}
	}
	n.share += len(leases)
}

// stuck returns the pieces that liars claim to have, and that no node has sent for ten seconds.
func (w *world) stuck(n *peer) []int {
	var all []int
	if w.liars == 0 || n.liar {
		return nil
	}
	for p := range w.pieces {
		if n.have.Has(p) {
			continue
		}
		since, known := n.offered[p]
		switch {
		case !known || w.holderInZone(n, p) != nil:
			n.offered[p] = w.now
		case w.now.Sub(since) > 10*time.Second && len(all) < 256:
			all = append(all, p)
		}
	}
	return all
}

// checkLease fails the test if the Table should not have given this lease.
func (w *world) checkLease(n *peer, given wire.Lease) {
	w.t.Helper()
	p := given.Piece
	asker := w.table.nodes[n.name]
	l := asker.open[p]
	if l == nil || n.have.Has(p) || slices.Contains(n.open, p) {
		w.t.Fatalf("wrong lease of %d to %s: the node has the piece or the lease already, or the Table does not know the lease", p, n.name)
	}
	if given.From != "" {
		from := w.table.nodes[given.From]
		if from == nil || from.zone == asker.zone || !from.have.has(p) || slices.Contains(n.broken, given.From) {
			w.t.Fatalf("%s should import %d from %s: %+v", n.name, p, given.From, from)
		}
	}
	near, all := 0, 0 // other leases of the piece: in the zone of n, and from the mirror
	for _, o := range w.table.nodes {
		other := o.open[p]
		if o.name == n.name || other == nil || other.lapsed {
			continue
		}
		if o.zone == asker.zone {
			near++
		}
		if other.holder == nil {
			all++
		}
	}
	held := w.table.holders[p] - asker.zone.holders[p]
	switch l.kind {
	case first:
		if near > 0 || asker.zone.holders[p] > 0 {
			w.t.Fatalf("first lease of %d, but the zone has %d leases and %d holders of it", p, near, asker.zone.holders[p])
		}
		if given.From == "" && held > 0 {
			w.failedImports++ // all imports from the nodes that have the piece have failed
		}
		if given.From == "" && (all > 0 && held == 0 || held > int32(len(n.broken))) {
			w.t.Fatalf("first lease of %d from the mirror, but there are %d such leases and %d holders in other zones", p, all, held)
		}
	case repeat:
		for _, o := range w.table.nodes {
			if other := o.open[p]; o.name != n.name && o.zone == asker.zone && other != nil && other.kind != repeat &&
				w.now.Sub(other.given) <= max(minRepeatAge, 2*o.zone.usualTime(other)) {
				w.t.Fatalf("lease of %d was repeated after %v", p, w.now.Sub(other.given))
			}
		}
	case rescue:
		if asker.zone.holders[p] == 0 {
			w.t.Fatalf("rescue of %d, but no node claims to have it", p)
		}
	case adopted:
		w.t.Fatalf("LeasePieces returned an adopted lease")
	}
}

// maxExcess returns how many pieces the mirror may have sent more than once. Each of them is explained by a counted event.
func (w *world) maxExcess() int {
	s := w.table.Counts()
	return w.orphans + w.failedImports + w.sum.Lost + s.Lost + w.sum.Dropped + s.Dropped + w.sum.Lapsed + s.Lapsed +
		w.sum.Repeated + s.Repeated + w.sum.Rescues + s.Rescues
}

// TestSimulatedDistributions checks the promises of the Table after every lease and every second. At the end, all nodes must have all
// pieces, and the mirror must not have sent more than allowed.
func TestSimulatedDistributions(t *testing.T) {
	tests := []struct {
		name   string
		plan   plan
		copies float64 // limit for the copies that the mirror sends; 0 means maxExcess only
	}{
		{"even", plan{nodes: 8, pieces: 200}, 1.0001},
		{"one node", plan{nodes: 1, pieces: 100}, 1.0001},
		{"one piece", plan{nodes: 5, pieces: 1}, 1.0001},
		{"many nodes", plan{nodes: 40, pieces: 200}, 1.0001},
		{"joins", plan{nodes: 12, pieces: 200, late: 15 * time.Second}, 1.0001},
		{"slow nodes", plan{nodes: 8, pieces: 200, slow: 2}, 1.02},
		{"all slow", plan{nodes: 4, pieces: 100, slow: 4}, 1.02},
		{"lost messages", plan{nodes: 8, pieces: 200, lossy: 0.1}, 1.02},
		{"joins, slow nodes, lost messages", plan{nodes: 10, pieces: 300, slow: 2, late: 5 * time.Second, lossy: 0.05}, 1.02},
		{"tracker restarts", plan{nodes: 8, pieces: 200, restarts: 2, slow: 1}, 1.02},
		{"mirror stalls", plan{nodes: 6, pieces: 150, stalls: true}, 1.02},
		{"kills", plan{nodes: 10, pieces: 200, kills: 4}, 0},
		{"kills among slow and late ones", plan{nodes: 10, pieces: 200, kills: 4, slow: 3, late: 8 * time.Second, lossy: 0.05}, 0},
		{"killed nodes return", plan{nodes: 6, pieces: 200, kills: 8, revive: true}, 0},
		{"all but one die", plan{nodes: 6, pieces: 100, kills: 12}, 0},
		{"zones", plan{nodes: 9, pieces: 200, zones: 3}, 1.0001},
		{"one node in each zone", plan{nodes: 5, pieces: 100, zones: 5}, 1.0001},
		{"zones, slow nodes, joins", plan{nodes: 12, pieces: 200, zones: 3, slow: 2, late: 5 * time.Second}, 1.02},
		{"zones, kills, lost messages, liars", plan{nodes: 12, pieces: 200, zones: 3, kills: 4, lossy: 0.05, liars: 2}, 0},
		{"zones, tracker restarts, mirror stalls", plan{nodes: 8, pieces: 150, zones: 2, restarts: 1, stalls: true, kills: 2, revive: true}, 0},
		{"liars", plan{nodes: 6, pieces: 60, liars: 2}, 1.02},
		{"everything", plan{nodes: 10, pieces: 150, kills: 3, slow: 2, late: 5 * time.Second, lossy: 0.1, liars: 1, restarts: 1, stalls: true, revive: true}, 0},
	}
	seeds := uint64(4)
	if testing.Short() {
		seeds = 1
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			for seed := range seeds {
				w := newWorld(t, tt.plan, seed)
				w.run()
				copies := w.sent / float64(w.pieces)
				if tt.copies > 0 && copies > tt.copies {
					t.Errorf("seed %d: the mirror sent %.3f copies, want at most %.3f: %+v", seed, copies, tt.copies, w.table.Counts())
				}
				if borders := float64(max(tt.plan.zones, 1) - 1); w.imports > borders*float64(w.pieces)+float64(w.maxExcess())+0.001 {
					t.Errorf("seed %d: %.1f pieces entered other zones, want at most %v times %d plus %d: %+v",
						seed, w.imports, borders, w.pieces, w.maxExcess(), w.table.Counts())
				}
				if most := float64(w.pieces + w.maxExcess()); w.sent > most+0.001 {
					t.Errorf("seed %d: the mirror sent %.1f pieces, the counts explain %.0f: %+v", seed, w.sent, most, w.table.Counts())
				}
				t.Logf("seed %d: %.3f copies, %.1f imports in %v, %+v", seed, copies, w.imports, w.elapsed(), w.table.Counts())
			}
		})
	}
}

// Nodes of equal speed get about equal shares, so that none has to upload much more than the others.
func TestSimulatedShares(t *testing.T) {
	for _, nodes := range []int{4, 8, 16} {
		for seed := range uint64(2) {
			w := newWorld(t, plan{nodes: nodes, pieces: 256}, seed)
			w.run()
			most := 0
			for _, n := range w.nodes {
				most = max(most, n.share)
			}
			even := float64(w.pieces) / float64(nodes)
			if float64(most) > even*1.1+3 {
				t.Errorf("%d nodes, seed %d: the largest share is %d pieces, an equal one %.1f", nodes, seed, most, even)
			}
		}
	}
}

package swarm

import (
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/bits-and-blooms/bitset"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// offers records which pieces the connected peers have, and which of them the node has requested in which way. The node
// asks the torrent library only for pieces that some peer has. The library checks all wanted pieces with its lock held, so
// there must not be thousands that no peer can send.
type offers struct {
	mu      sync.Mutex // taken by lock
	arrived pieceList  // new pieces of the node, which lock has not recorded yet
	holders []int      // for each piece, how many connected peers have it
	byPeer  map[any]*offer
	inTurn  []*offer      // the peers with news connections, in the order of their turns
	changed chan struct{} // receives a signal when the node may have something new to request

	missing, offered, leased *bitset.BitSet
	libraryOffered           *bitset.BitSet // the part of offered that the library's peers have
	zoneComplete             bool           // the tracker has named a peer that has all pieces

	wanted    map[int]*wantedPiece // pieces that the library should fetch from peers
	inLibrary *bitset.BitSet       // the same
	requested *bitset.BitSet       // those of them that the library has begun
	lastBegun time.Time            // when it last began one
	kept      int                  // the library always wants this piece (Session.wantLastPiece); -1 if there is none

	claims []*claim // open ranges without a lease
	mirror offer    // the mirror, as far as it sends such ranges

	claimTime time.Duration // how long neighbours usually take for a range; 0 before the first one

	// orphans are missing pieces whose last holder has disconnected. The value is the time when this first
	// happened. A banned peer that reconnects again and again must not reset it.
	orphans map[int]time.Time
	// elsewhere are stuck pieces that a range should bring from another peer. firstStuck is when each missing piece first was
	// among them.
	elsewhere  *bitset.BitSet
	firstStuck map[int]time.Time
	// lastRequested is the latest request time of all pieces that have arrived. If another piece was requested long before
	// that and is still missing, it is stuck.
	lastRequested time.Time

	completed chan struct{} // receives a signal when a peer has got its last piece
}

// wantedPiece is a piece that should come from peers.
type wantedPiece struct {
	since     time.Time
	requested time.Time // time of the latest request for one of its blocks; zero if there was none
}

// offer is what one connected peer has.
type offer struct {
	has   *bitset.BitSet
	count int

	addr string        // at which the peer sends ranges; "" if it sends none
	rate sharedMeter   // of its ranges
	open ranges.Flight // its claims

	busyUntil time.Time // it has declined a range

	// These are nil if the library connects the peer.
	news   *newsConn
	hangUp func()         // closes news without waiting
	untold *bitset.BitSet // the pieces that the node has not named to the peer, also the missing ones
}

// sharedMeter is a Meter with its own lock, so that arriving bytes do not wait for a plan.
type sharedMeter struct {
	mu    sync.Mutex
	meter ranges.Meter
}

func (m *sharedMeter) add(n int64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.meter.Add(n, now)
}

func (m *sharedMeter) get() ranges.Meter {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.meter
}

func newOffers(pieces int) *offers {
	none := func() *bitset.BitSet { return bitset.New(uint(pieces)) }
	return &offers{
		holders: make([]int, pieces), byPeer: map[any]*offer{}, changed: make(chan struct{}, 1),
		missing: none().SetAll(), offered: none(), leased: none(), inLibrary: none(), requested: none(), kept: -1,
		wanted: map[int]*wantedPiece{}, orphans: map[int]time.Time{}, completed: make(chan struct{}, 1),
		elsewhere: none(), firstStuck: map[int]time.Time{}, libraryOffered: none(),
		arrived: pieceList{added: make(chan struct{}, 1)},
	}
}

// lock takes o.mu, and records the pieces that have arrived.
func (o *offers) lock() {
	o.mu.Lock()
	for _, i := range o.arrived.take() {
		if w := o.wanted[i]; w != nil {
			o.forgetWanted(i)
			if w.requested.After(o.lastRequested) {
				o.lastRequested = w.requested
			}
		}
		delete(o.orphans, i)
		delete(o.firstStuck, i)
		o.missing.Clear(uint(i))
	}
}

func (o *offers) offerOf(peer any) *offer {
	if o.byPeer[peer] == nil {
		o.byPeer[peer] = &offer{has: bitset.New(uint(len(o.holders)))}
	}
	return o.byPeer[peer]
}

// setAddr records that a peer sends ranges.
func (o *offers) setAddr(peer any, addr string) {
	o.lock()
	o.offerOf(peer).addr = addr
	o.mu.Unlock()
	concurrent.Wake(o.changed)
}

// addNewsPeer records a new news connection.
func (o *offers) addNewsPeer(conn *newsConn, hangUp func()) {
	o.lock()
	defer o.mu.Unlock()
	h := o.offerOf(conn)
	h.addr, h.news, h.hangUp, h.untold = conn.addr, conn, hangUp, bitset.New(uint(len(o.holders))).SetAll()
	o.inTurn = append(o.inTurn, h)
}

// newsAddrs returns the addresses of the peers with news connections.
func (o *offers) newsAddrs() (addrs []string) {
	o.lock()
	defer o.mu.Unlock()
	for _, h := range o.inTurn {
		addrs = append(addrs, h.addr)
	}
	return addrs
}

// libraryRangeAddrs returns the addresses of the library's peers that send ranges.
func (o *offers) libraryRangeAddrs() (addrs []string) {
	o.lock()
	defer o.mu.Unlock()
	for _, h := range o.byPeer {
		if h.news == nil && h.addr != "" {
			addrs = append(addrs, h.addr)
		}
	}
	return addrs
}

func (o *offers) setZoneComplete(complete bool) {
	o.lock()
	o.zoneComplete = complete
	o.mu.Unlock()
	concurrent.Wake(o.changed)
}

func (o *offers) keepWanted(i int) {
	o.lock()
	defer o.mu.Unlock()
	o.kept = i
}

// add records that a peer has piece i.
func (o *offers) add(peer any, i int) {
	o.lock()
	o.addLocked(peer, i)
	// The library finds further holders of its pieces by itself, and a common piece can wait for the next plan.
	matters := o.missing.Test(uint(i)) && !o.inLibrary.Test(uint(i)) && o.holders[i] <= commonHolders
	o.mu.Unlock()
	if matters {
		concurrent.Wake(o.changed)
	}
}

// addRuns records the news of a peer, and reports whether it has all pieces now.
func (o *offers) addRuns(conn *newsConn, runs []ranges.Run) (hasAll bool) {
	o.lock()
	defer o.mu.Unlock()
	matters := false
	for _, run := range runs {
		for i := run.First; i < run.End(); i++ {
			o.addLocked(conn, i)
			matters = matters || o.missing.Test(uint(i))
		}
	}
	if matters {
		concurrent.Wake(o.changed)
	}
	return o.byPeer[conn].count == len(o.holders)
}

// hasAll reports whether a peer with a news connection has all pieces.
func (o *offers) hasAll(conn *newsConn) bool {
	o.lock()
	defer o.mu.Unlock()
	return o.byPeer[conn].count == len(o.holders)
}

// addBitfield records that a peer has the pieces that are set in bits.
func (o *offers) addBitfield(peer any, bits []bool) {
	o.lock()
	for i, has := range bits {
		if has {
			o.addLocked(peer, i)
		}
	}
	o.mu.Unlock()
	concurrent.Wake(o.changed)
}

// addAll records that a peer has all pieces.
func (o *offers) addAll(peer any) {
	o.lock()
	for i := range o.holders {
		o.addLocked(peer, i)
	}
	o.mu.Unlock()
	concurrent.Wake(o.changed)
}

func (o *offers) addLocked(peer any, i int) {
	if i < 0 || i >= len(o.holders) {
		return
	}
	p := o.offerOf(peer)
	if p.has.Test(uint(i)) {
		return
	}
	p.has.Set(uint(i))
	p.count++
	if p.count == len(o.holders) {
		concurrent.Wake(o.completed)
	}
	o.holders[i]++
	o.offered.Set(uint(i))
	if p.news == nil {
		o.libraryOffered.Set(uint(i))
	}
}

// removePeer removes a peer that has disconnected.
func (o *offers) removePeer(peer any, now time.Time) {
	o.lock()
	defer o.mu.Unlock()
	p := o.byPeer[peer]
	if p == nil {
		return
	}
	for i := range each(p.has) {
		o.holders[i]--
		if o.holders[i] > 0 {
			continue
		}
		o.offered.Clear(uint(i))
		if _, known := o.orphans[i]; !known && o.missing.Test(uint(i)) {
			o.orphans[i] = now
		}
	}
	delete(o.byPeer, peer)
	o.inTurn = slices.DeleteFunc(o.inTurn, func(h *offer) bool { return h == p })
	o.libraryOffered.ClearAll()
	for _, h := range o.byPeer {
		if h.news == nil {
			o.libraryOffered.InPlaceUnion(h.has)
		}
	}
	for i := range each(o.inLibrary.Difference(o.libraryOffered)) {
		o.forgetWanted(i)
	}
	concurrent.Wake(o.changed)
}

// each yields the pieces of a set.
func each(set *bitset.BitSet) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, ok := set.NextSet(0); ok && yield(int(i)); i, ok = set.NextSet(i + 1) {
		}
	}
}

// mayLease reports whether i is a missing piece that the node has not leased.
func (o *offers) mayLease(i int) bool {
	o.lock()
	defer o.mu.Unlock()
	return i >= 0 && o.missing.Test(uint(i)) && !o.leased.Test(uint(i))
}

// setLeased records that a lease begins or ends. The node does not request leased pieces from its peers.
func (o *offers) setLeased(pieces []int, leased bool) {
	o.lock()
	for _, i := range pieces {
		o.leased.SetTo(uint(i), leased)
	}
	o.mu.Unlock()
	concurrent.Wake(o.changed)
}

// completePeers returns the library's peers that have all pieces.
func (o *offers) completePeers() []any {
	o.lock()
	defer o.mu.Unlock()
	var peers []any
	for peer, p := range o.byPeer {
		if p.news == nil && p.count == len(o.holders) {
			peers = append(peers, peer)
		}
	}
	return peers
}

// isOffered reports whether a connected peer has piece i.
func (o *offers) isOffered(i int) bool {
	o.lock()
	defer o.mu.Unlock()
	return o.holders[i] > 0
}

// want records that the library should fetch piece i from peers. The caller holds o.mu.
func (o *offers) want(i int, now time.Time) {
	o.wanted[i] = &wantedPiece{since: now}
	o.inLibrary.Set(uint(i))
}

// forgetWanted undoes want.
func (o *offers) forgetWanted(i int) {
	delete(o.wanted, i)
	o.inLibrary.Clear(uint(i))
	o.requested.Clear(uint(i))
}

// addRequest records that a block of piece i was requested from a peer.
func (o *offers) addRequest(i int, now time.Time) {
	o.lock()
	if w := o.wanted[i]; w != nil {
		if w.requested.IsZero() {
			o.lastBegun = now
		}
		w.requested = now
		o.requested.Set(uint(i))
	}
	o.mu.Unlock()
}

// received records that the node now has piece i. It does not wait for a plan.
func (o *offers) received(i int) {
	o.arrived.add(i)
	concurrent.Wake(o.arrived.added)
}

// stuck returns the pieces that peers have offered, but do not send. lastProgress is when the last block or piece arrived.
func (o *offers) stuck(lastProgress time.Time, orphanAfter time.Duration, now time.Time) []int {
	o.lock()
	defer o.mu.Unlock()
	var pieces []int
	for i, since := range o.orphans {
		if o.holders[i] == 0 && now.Sub(since) > orphanAfter && len(pieces) < MaxStuck {
			pieces = append(pieces, i)
		}
	}
	for i, w := range o.wanted {
		if w.isStuck(lastProgress, o.lastRequested, now) && len(pieces) < MaxStuck {
			pieces = append(pieces, i)
		}
	}
	return pieces
}

// askOtherPeers lets ranges repeat the stuck pieces that several peers have, and returns those that the tracker should hear
// of. The others get SilentAfter, once. Without that, each node of a large swarm would fetch its last pieces from the
// mirror: they are those that wait at a neighbour whose link is full.
func (o *offers) askOtherPeers(stuck []int, now time.Time) (report []int) {
	o.lock()
	defer o.mu.Unlock()
	o.elsewhere.ClearAll()
	for _, i := range stuck {
		if o.holders[i] > 1 && o.missing.Test(uint(i)) {
			o.elsewhere.Set(uint(i))
			concurrent.Wake(o.changed)
			if o.firstStuck[i].IsZero() {
				o.firstStuck[i] = now
			}
		}
		if o.holders[i] <= 1 || now.Sub(o.firstStuck[i]) >= SilentAfter {
			report = append(report, i)
		}
	}
	return report
}

// isStuck reports whether the piece is stuck, for one of two reasons:
//
//   - No block has arrived for SilentAfter, and the piece was wanted for that long.
//   - A later request has been answered, and the two requests were more than OvertakenAfter apart.
//
// A piece that was not requested yet, because the peers still have to send others, cannot be overtaken.
func (w *wantedPiece) isStuck(lastProgress, lastRequested, now time.Time) bool {
	if now.Sub(lastProgress) > SilentAfter && now.Sub(w.since) > SilentAfter {
		return true
	}
	return !w.requested.IsZero() && lastRequested.Sub(w.requested) > OvertakenAfter
}

package swarm

import (
	"sync"
	"time"
)

// offers records which pieces the connected peers have, and which of them the node has requested. The node asks the torrent
// library only for pieces that some peer has. The library checks all wanted pieces with its lock held, so there must not be
// thousands that no peer can send.
type offers struct {
	mu      sync.Mutex
	holders []int // for each piece, how many connected peers have it
	byPeer  map[any]*offer
	fresh   []int         // pieces that got their first holder since the last call of takeFresh
	changed chan struct{} // receives a signal when fresh has grown

	wanted map[int]*wantedPiece // pieces that the library should fetch from peers
	// orphans are pieces that were wanted when their last holder disconnected. The value is the time when this first
	// happened. A banned peer that reconnects again and again must not reset it.
	orphans map[int]time.Time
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
	has   []bool
	count int
}

func newOffers(pieces int) *offers {
	return &offers{
		holders: make([]int, pieces), byPeer: map[any]*offer{}, changed: make(chan struct{}, 1),
		wanted: map[int]*wantedPiece{}, orphans: map[int]time.Time{}, completed: make(chan struct{}, 1),
	}
}

// add records that a peer has piece i.
func (o *offers) add(peer any, i int) {
	o.mu.Lock()
	o.addLocked(peer, i)
	o.mu.Unlock()
	signal(o.changed)
}

// addBitfield records that a peer has the pieces that are set in bits.
func (o *offers) addBitfield(peer any, bits []bool) {
	o.mu.Lock()
	for i, has := range bits {
		if has {
			o.addLocked(peer, i)
		}
	}
	o.mu.Unlock()
	signal(o.changed)
}

// addAll records that a peer has all pieces.
func (o *offers) addAll(peer any) {
	o.mu.Lock()
	for i := range o.holders {
		o.addLocked(peer, i)
	}
	o.mu.Unlock()
	signal(o.changed)
}

func (o *offers) addLocked(peer any, i int) {
	if i < 0 || i >= len(o.holders) {
		return
	}
	p := o.byPeer[peer]
	if p == nil {
		p = &offer{has: make([]bool, len(o.holders))}
		o.byPeer[peer] = p
	}
	if p.has[i] {
		return
	}
	p.has[i] = true
	if p.count++; p.count == len(p.has) {
		signal(o.completed)
	}
	o.holders[i]++
	if o.holders[i] == 1 {
		o.fresh = append(o.fresh, i)
	}
}

// removePeer removes a peer that has disconnected.
func (o *offers) removePeer(peer any, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := o.byPeer[peer]
	if p == nil {
		return
	}
	for i, has := range p.has {
		if !has {
			continue
		}
		o.holders[i]--
		if _, wanted := o.wanted[i]; wanted && o.holders[i] == 0 {
			delete(o.wanted, i)
			if _, known := o.orphans[i]; !known {
				o.orphans[i] = now
			}
		}
	}
	delete(o.byPeer, peer)
}

// renew makes takeFresh return piece i again if some peer has it. It is called when a lease has ended without the
// piece.
func (o *offers) renew(i int) {
	o.mu.Lock()
	if o.holders[i] > 0 {
		o.fresh = append(o.fresh, i)
	}
	o.mu.Unlock()
	signal(o.changed)
}

// completePeers returns the connected peers that have all pieces.
func (o *offers) completePeers() []any {
	o.mu.Lock()
	defer o.mu.Unlock()
	var peers []any
	for peer, p := range o.byPeer {
		if p.count == len(p.has) {
			peers = append(peers, peer)
		}
	}
	return peers
}

// signal does a non-blocking send on a channel of capacity 1.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// takeFresh returns the pieces that peers have offered since the last call.
func (o *offers) takeFresh() []int {
	o.mu.Lock()
	defer o.mu.Unlock()
	fresh := o.fresh
	o.fresh = nil
	return fresh
}

// isOffered reports whether a connected peer has piece i.
func (o *offers) isOffered(i int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.holders[i] > 0
}

// want records that the library should fetch piece i from peers.
func (o *offers) want(i int, now time.Time) {
	o.mu.Lock()
	o.wanted[i] = &wantedPiece{since: now}
	o.mu.Unlock()
}

// addRequest records that a block of piece i was requested from a peer.
func (o *offers) addRequest(i int, now time.Time) {
	o.mu.Lock()
	if w := o.wanted[i]; w != nil {
		w.requested = now
	}
	o.mu.Unlock()
}

// received records that the node now has piece i.
func (o *offers) received(i int) {
	o.mu.Lock()
	if w := o.wanted[i]; w != nil {
		delete(o.wanted, i)
		if w.requested.After(o.lastRequested) {
			o.lastRequested = w.requested
		}
	}
	delete(o.orphans, i)
	o.mu.Unlock()
}

// stuck returns the pieces that peers have offered, but do not send. lastProgress is when the last block or piece arrived.
func (o *offers) stuck(lastProgress, now time.Time) []int {
	o.mu.Lock()
	defer o.mu.Unlock()
	var pieces []int
	for i, since := range o.orphans {
		if o.holders[i] == 0 && now.Sub(since) > OrphanAfter && len(pieces) < MaxStuck {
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

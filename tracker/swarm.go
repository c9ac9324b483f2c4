package tracker

import (
	"cmp"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/tracker/lease"
	"github.com/shoal-project/shoal/tracker/wire"
)

// swarm is the state of one blob: its nodes, and their pieces and leases.
type swarm struct {
	server  *Server
	id      swarmID
	pieces  int
	creator string // the node that created the swarm, which pays for it in the budget
	created time.Time

	mu           sync.Mutex
	ended        bool // removed from the Server: callers that waited for the lock have to find another one
	table        *lease.Table
	counts       wire.SwarmCounts // as last added to the metrics
	participants map[string]*participant
	version      int                 // changes when a participant joins, leaves or moves
	lastAnnounce time.Time           // when a participant last announced itself
	joinedEarly  map[string]struct{} // participants that joined during the grace period; nil after it
	isOld        bool                // a participant joined with pieces or leases of an earlier tracker

	// See idle.go. A node is a holder or a participant, never both.
	holders      map[string]*holder
	removals     atomic.Int64 // of holders; read without the lock
	allHeard     time.Time    // each holder was heard since then
	lastDownload time.Time    // when a participant last lacked pieces
}

// participant is a live node in a swarm.
type participant struct {
	peer wire.Peer
	hash uint64
	sent sentPeers
	// runBytes is what the budget has reserved for the longest runs that the node has asked for.
	runBytes int64
}

// announce handles an announcement. ok is false if the swarm has ended.
func (sw *swarm) announce(a announcement) (reply wire.AnnounceReply, ok bool, err error) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	return sw.announceLocked(a)
}

func (sw *swarm) announceLocked(a announcement) (reply wire.AnnounceReply, ok bool, err error) {
	if sw.ended {
		return reply, false, nil
	}
	defer sw.updateMetrics()
	now := sw.server.cfg.Now() // with the lock held, because the table needs times that never decrease
	sw.removeLost(now)
	reply = sw.server.newReply()
	name := a.peer.Node
	sw.removeHolder(name)
	if a.leaves {
		if _, joined := sw.participants[name]; joined {
			sw.removeParticipant(name)
			sw.table.Remove(name)
		}
		return reply, true, nil
	}
	if !a.peer.Complete {
		sw.lastDownload = now
		sw.activateHolders(now)
	}
	p, err := sw.join(a, now)
	if err != nil {
		return reply, true, err
	}
	sw.lastAnnounce = now
	sw.reserveRuns(p, &a.report)
	sw.table.Update(name, a.report, now)
	reply.Leases, reply.RetryMS = sw.leasePieces(name, a.want, now)
	reply.Holders = sw.table.Counts().Complete + len(sw.holders)
	if sw.table.IsComplete(name) {
		reply.Holders--
	}
	if p.peer.Complete {
		reply.IntervalMS = sw.server.cfg.Lease.IdleInterval.Milliseconds()
	}
	reply.Peers = sw.changedPeers(p, a.isNew, now)
	return reply, true, nil
}

// reserveRuns pays for the memory of the leases that a report allows. Without room, the node gets single pieces.
func (sw *swarm) reserveRuns(p *participant, r *lease.Report) {
	budget, name := &sw.server.budget, p.peer.Node
	if p.peer.Complete && p.runBytes > 0 {
		budget.release(name, p.runBytes)
		p.runBytes = 0
	}
	more := runCost(r.Run, r.ImportRun) - p.runBytes
	if more <= 0 {
		return
	}
	if p.peer.Complete || budget.reserve(name, more) != nil {
		r.Run, r.ImportRun = min(r.Run, 1), min(r.ImportRun, 1)
		return
	}
	p.runBytes += more
}

// leasePieces leases pieces to a participant. If the participant gets fewer than it wants, retryMS says when to ask
// again.
func (sw *swarm) leasePieces(name string, want lease.Want, now time.Time) (leases []wire.Lease, retryMS int64) {
	wanted := want.Mirror + want.Imports
	if wanted == 0 {
		return nil, 0
	}
	leases, retry := sw.table.LeasePieces(name, want, now)
	for i := range leases {
		if holder := sw.participants[leases[i].From]; holder != nil {
			leases[i].Addr = holder.peer.Addr
		}
	}
	if len(leases) < wanted {
		retryMS = max(1, (retry + time.Millisecond - 1).Milliseconds()) // rounded up
	}
	return leases, retryMS
}

// join adds the node to the participants, or updates what is known about it.
func (sw *swarm) join(a announcement, now time.Time) (*participant, error) {
	p := sw.participants[a.peer.Node]
	if p == nil {
		if err := sw.admit(a.peer.Node, nodeCost(sw.pieces)); err != nil {
			return nil, err
		}
		p = &participant{hash: stringHash(sw.server.secret + a.peer.Node)}
		sw.participants[a.peer.Node] = p
		sw.version++
	} else if p.peer.Addr != a.peer.Addr || p.peer.Zone != a.peer.Zone || p.peer.Rack != a.peer.Rack {
		sw.version++
	}
	if p.peer.Complete && !a.peer.Complete { // it needs peers again
		p.sent = sentPeers{}
		sw.version++
	}
	p.peer = a.peer
	sw.updateLeaseStart(a, now)
	return p, nil
}

// admit checks the limits for a new node, and reserves its memory.
func (sw *swarm) admit(name string, bytes int64) error {
	if sw.size() >= sw.server.cfg.MaxNodes {
		return refuse(http.StatusServiceUnavailable,
			"swarm has %d nodes, the tracker's limit: %s", sw.size(), raiseNodes)
	}
	return sw.server.budget.reserve(name, bytes)
}

// size returns the number of live nodes.
func (sw *swarm) size() int { return len(sw.participants) + len(sw.holders) }

// updateLeaseStart delays the swarm's first leases if the node joins with pieces or leases: an earlier tracker gave them,
// and other nodes may have some too. This does not apply to a node that rejoins the swarm, because it got them from
// this tracker.
func (sw *swarm) updateLeaseStart(a announcement, now time.Time) {
	if sw.joinedEarly == nil {
		return
	}
	grace := &sw.server.grace
	if grace.isOver(now) {
		sw.joinedEarly = nil
	} else if _, joined := sw.joinedEarly[a.peer.Node]; !joined {
		sw.joinedEarly[a.peer.Node] = struct{}{}
		sw.isOld = sw.isOld || a.peer.Complete || len(a.report.Open) > 0 || a.report.Have.Count() > 0
	}
	sw.table.PauseUntil(grace.leaseStart(sw.created, sw.isOld))
}

// expire removes lost nodes. If the swarm has been empty since `before`, expire ends it and returns true.
func (sw *swarm) expire(before time.Time) bool {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	sw.removeLost(sw.server.cfg.Now())
	sw.updateMetrics()
	return sw.endIfEmpty(before)
}

// endIfEmpty ends the swarm if it has been empty since `before`. It reports whether the swarm has ended. The caller holds
// the lock.
func (sw *swarm) endIfEmpty(before time.Time) bool {
	if !sw.ended && sw.size() == 0 && !sw.lastAnnounce.After(before) {
		sw.ended = true
	}
	return sw.ended
}

// removeLost removes nodes that no longer announce themselves.
func (sw *swarm) removeLost(now time.Time) {
	if sw.server.pauses.ExcuseOthers(time.Now()) {
		return // their announces may still be in the sockets
	}
	for _, name := range append(sw.table.Expire(now), sw.lostHolders(now)...) {
		h := sw.holders[name]
		logged := h != nil && h.logged.Swap(true)
		if !logged {
			sw.server.log.Info("node lost", keyPeer, name, keyDigest, sw.id.key.Digest)
		}
		sw.removeHolder(name)
		sw.removeParticipant(name)
		sw.server.metrics.lostNodes.Inc()
	}
}

func (sw *swarm) removeParticipant(name string) {
	if p := sw.participants[name]; p != nil {
		delete(sw.participants, name)
		sw.server.budget.release(name, nodeCost(sw.pieces)+p.runBytes)
		sw.version++
	}
}

// updateMetrics adds to the metrics what has happened since the last call.
func (sw *swarm) updateMetrics() {
	now := sw.table.Counts()
	if n := len(sw.holders); n > 0 {
		now.Nodes, now.Complete, now.Held = now.Nodes+n, now.Complete+n, sw.pieces
		now.FetchMS = cmp.Or(now.FetchMS, sw.counts.FetchMS)
	}
	sw.server.metrics.addChange(sw.counts, now)
	sw.counts = now
}

// state returns the current state for GET /v1/swarms.
func (sw *swarm) state() wire.Swarm {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	sw.removeLost(sw.server.cfg.Now())
	sw.updateMetrics()
	return wire.Swarm{Key: sw.id.key.String(), Size: sw.id.size, SwarmCounts: sw.counts}
}

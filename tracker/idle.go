package tracker

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/tracker/lease"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Most of the time, nobody downloads a blob. Its swarm is then idle, and keeps only a pointer for
// each node that announces it in a batch. The first node that lacks a piece makes them participants.

// idleAfter is how long after the last download a swarm becomes idle. By then, each participant
// has learnt that its peers are complete.
const idleAfter = 3 * resendPeers

// holder is a node as all of its idle swarms see it. One write keeps it alive in all of them.
type holder struct {
	peer   wire.Peer
	heard  atomic.Pointer[time.Time]
	logged atomic.Bool // one of its hundreds of swarms has logged that it is lost
}

// announcement returns what the holder would say in an Announce.
func (h *holder) announcement(sw *swarm) announcement {
	report := lease.Report{Zone: h.peer.Zone, Have: bitmap.Full(sw.pieces)}
	return announcement{id: sw.id, peer: h.peer, report: report}
}

// hold handles one blob of a batch, and is otherwise like announce. If the swarm is idle, held
// remembers that. The caller need not call again while held.isCurrent.
func (sw *swarm) hold(h *holder, held *heldBlob, isNew bool) (reply wire.AnnounceReply, ok bool, err error) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	now, name := sw.server.cfg.Now(), h.peer.Node
	if sw.ended || sw.counts.Complete < sw.counts.Nodes || now.Sub(sw.lastDownload) < idleAfter {
		a := h.announcement(sw)
		a.isNew = isNew
		return sw.announceLocked(a)
	}
	defer sw.updateMetrics()
	if sw.holders[name] == nil {
		sw.removeParticipant(name)
		sw.table.Remove(name)
		if err := sw.admit(name, holderBytes); err != nil {
			return reply, true, err
		}
	}
	sw.holders[name], sw.lastAnnounce = h, now
	*held = heldBlob{id: &sw.id, swarm: sw, removals: sw.removals.Load()}
	reply = sw.server.idleReply()
	reply.Holders = len(sw.holders) + len(sw.participants) - 1
	return reply, true, nil
}

// heldBlob is a blob in the batch of a node.
type heldBlob struct {
	id       *swarmID
	swarm    *swarm // nil unless the node was added to its holders
	removals int64  // of the swarm at that time
}

// isCurrent reports whether the node is certainly still among the holders.
func (b *heldBlob) isCurrent() bool { return b.swarm != nil && b.swarm.removals.Load() == b.removals }

func (sw *swarm) removeHolder(name string) {
	if sw.holders[name] != nil {
		delete(sw.holders, name)
		sw.removals.Add(1)
		sw.lastAnnounce = sw.server.cfg.Now() // its batches have not visited the swarm
		sw.server.budget.release(name, holderBytes)
	}
}

// activateHolders makes all holders participants. One that exceeds a limit is left out, and gets
// the refusal with its next batch.
func (sw *swarm) activateHolders(now time.Time) {
	for _, name := range slices.Sorted(maps.Keys(sw.holders)) {
		h := sw.holders[name]
		sw.removeHolder(name)
		a := h.announcement(sw)
		if _, err := sw.join(a, now); err == nil {
			sw.table.Update(name, a.report, *h.heard.Load())
		}
	}
}

// lostHolders returns those that have missed three batches. It looks only when one can be due.
func (sw *swarm) lostHolders(now time.Time) (lost []string) {
	since := now.Add(-4*sw.server.cfg.Lease.IdleInterval - sw.server.cfg.Lease.Slack)
	if !sw.allHeard.Before(since) {
		return nil
	}
	sw.allHeard = now
	for name, h := range sw.holders {
		switch heard := *h.heard.Load(); {
		case heard.Before(since):
			lost = append(lost, name)
		case heard.Before(sw.allHeard):
			sw.allHeard = heard
		}
	}
	return lost
}

package tracker

import (
	"net/http"

	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// maxBatchAnnounce is the maximum size of a delta.Batch in bytes. A blob takes about 160.
const maxBatchAnnounce = wire.MaxBatch*256 + 32<<10

// batch has complete blobs of a node.
type batch struct {
	holder *holder // nil if the blobs have changed since they were announced
	blobs  []heldBlob
}

// patchBatch handles PATCH /v1/swarms.
func (s *Server) patchBatch(w http.ResponseWriter, r *http.Request, who caller) error {
	var msg delta.Batch
	if err := decode(w, r, maxBatchAnnounce, &msg); err != nil {
		return err
	}
	peer, err := batchSender(msg.Rest, who)
	if err != nil {
		return err
	}
	id := nodeID{who.id.Cluster, msg.Rest.Node}
	b, err := s.batchBases.take(id, msg.Step)
	if err != nil {
		return err
	}
	if err := b.edit(msg.Blobs); err != nil {
		return err
	}
	if limit := max(s.cfg.MaxSwarms, wire.MaxBatch); len(b.blobs) > limit {
		return refuse(http.StatusServiceUnavailable, "the node has over %d blobs: %s", limit, raiseSwarms)
	}
	answer := delta.BatchReply{Usual: s.idleReply(), Others: map[int]*wire.AnnounceReply{}}
	if !msg.More {
		s.applyBatch(&b, peer, msg.Rest.Epoch, func(i int, reply wire.AnnounceReply, ok bool) {
			if !ok {
				answer.Others[i] = nil
			} else if len(reply.Peers) > 0 {
				answer.Others[i] = new(reply)
			}
		})
	}
	s.batchBases.put(id, base[batch]{b, msg.Version, s.cfg.Now()}, s.cfg.maxCallers())
	return writeJSON(w, http.StatusOK, answer)
}

// batchSender returns the sender of a batch as other nodes see it.
func batchSender(msg wire.BatchAnnounce, who caller) (wire.Peer, error) {
	a, err := validateAnnounce(wire.Key{}, wire.Announce{
		Node: msg.Node, Addr: msg.Addr, Zone: msg.Zone, Rack: msg.Rack, Size: 1, Complete: true,
	})
	if err != nil {
		return wire.Peer{}, err
	}
	a.peer.Node = who.id.Qualify(msg.Node)
	return a.peer, who.speakFor(msg.Node)
}

func parseBlobs(blobs []wire.CompleteBlob) ([]heldBlob, error) {
	parsed := make([]heldBlob, len(blobs))
	for i, blob := range blobs {
		key, err := wire.ParseKey(blob.Key)
		if err != nil {
			return nil, refuse(http.StatusBadRequest, "blob %d: %v", i, err)
		}
		parsed[i].id = &swarmID{key, blob.Size}
	}
	return parsed, nil
}

// edit changes the blobs. The swarms of dropped ones keep the old holder, and so lose the node.
func (b *batch) edit(edits delta.Edits[wire.CompleteBlob]) error {
	if len(edits) == 0 {
		return nil
	}
	var parsed delta.Edits[heldBlob]
	for _, e := range edits {
		added, err := parseBlobs(e.Add)
		if err != nil {
			return err
		}
		parsed = append(parsed, delta.Edit[heldBlob]{Keep: e.Keep, Drop: e.Drop, Add: added})
	}
	blobs, err := parsed.Apply(b.blobs)
	if err != nil {
		return refuse(http.StatusBadRequest, "%v", err)
	}
	*b = batch{blobs: blobs}
	return nil
}

// applyBatch keeps the node in the swarms of all blobs. It calls answer for each blob whose swarm
// it had to visit, with false for a refusal.
func (s *Server) applyBatch(b *batch, peer wire.Peer, epoch string, answer func(int, wire.AnnounceReply, bool)) {
	s.noteContact(true, epoch)
	changed := b.holder == nil || b.holder.peer != peer
	if changed {
		b.holder = &holder{peer: peer}
	}
	b.holder.heard.Store(new(s.cfg.Now()))
	b.holder.logged.Store(false)
	var skipped int
	for i := range b.blobs {
		blob := &b.blobs[i]
		if !changed && blob.isCurrent() {
			skipped++
			continue
		}
		blob.swarm = nil
		reply, err := s.inSwarm(*blob.id, peer.Node, false, func(sw *swarm) (wire.AnnounceReply, bool, error) {
			return sw.hold(b.holder, blob, epoch != s.epoch)
		})
		answer(i, reply, err == nil)
	}
	s.metrics.announces.Add(float64(skipped))
}

func (s *Server) idleReply() wire.AnnounceReply {
	return wire.AnnounceReply{Epoch: s.epoch, IntervalMS: s.cfg.Lease.IdleInterval.Milliseconds()}
}

package tracker

import (
	"net/http"

	"github.com/shoal-project/shoal/tracker/wire"
)

// maxBatchAnnounce is the maximum size of a BatchAnnounce in bytes. A blob takes about 160.
const maxBatchAnnounce = wire.MaxBatch*256 + 32<<10

// announceBatch handles POST /v1/swarms.
func (s *Server) announceBatch(w http.ResponseWriter, r *http.Request, who caller) error {
	var batch wire.BatchAnnounce
	if err := decode(w, r, maxBatchAnnounce, &batch); err != nil {
		return err
	}
	if len(batch.Blobs) > wire.MaxBatch {
		return refuse(http.StatusBadRequest, "%d blobs: send at most %d in one request", len(batch.Blobs), wire.MaxBatch)
	}
	if err := who.speakFor(batch.Node); err != nil {
		return err
	}
	msg := wire.Announce{Node: batch.Node, Addr: batch.Addr, Zone: batch.Zone, Rack: batch.Rack, Epoch: batch.Epoch, Complete: true}
	replies := make([]*wire.AnnounceReply, len(batch.Blobs))
	for i, blob := range batch.Blobs {
		key, err := wire.ParseKey(blob.Key)
		if err != nil {
			return refuse(http.StatusBadRequest, "blob %d: %v", i, err)
		}
		msg.Size = blob.Size
		if reply, err := s.applyAnnounce(key, msg, who); err == nil {
			replies[i] = &reply
		}
	}
	return writeJSON(w, http.StatusOK, wire.BatchReply{Replies: replies})
}

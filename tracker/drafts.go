package tracker

import (
	"net/http"
	"slices"

	"github.com/shoal-project/shoal/tracker/wire"
)

// getDraftHolders handles GET /v1/drafts/{id}. It needs no desired set and no grace period: one holder is
// enough, so a restarted tracker answers as soon as that has reported.
func (s *Server) getDraftHolders(w http.ResponseWriter, r *http.Request, who caller) error {
	var found wire.DraftHolders
	for _, node := range s.progress.liveNodes(who.id.Cluster, s.cfg.Now()) {
		_, hasDraft := slices.BinarySearch(node.Unused, r.PathValue("id"))
		if hasDraft && node.Sender.Addr != "" && len(found.Addrs) < wire.MaxPeers {
			found.Addrs = append(found.Addrs, node.Sender.Addr)
		}
	}
	return writeJSON(w, http.StatusOK, found)
}

package mirror

import (
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/prefetch"
	"github.com/shoal-project/shoal/mirror/internal/access"
	"github.com/shoal-project/shoal/mirror/internal/fill"
	"github.com/shoal-project/shoal/tracker/wire"
)

// maxPrefetchBytes limits a prefetch.Request. Tokens of registries have a few KiB.
const maxPrefetchBytes = 64 << 10

// servePrefetch reads a layer for a controller, with the login that its cluster's desired set could also name. It sends
// none of the layer's bytes.
func (m *Mirror) servePrefetch(w http.ResponseWriter, r *http.Request, who access.Caller) {
	if who.Known && who.Role != certs.Controller {
		pullapi.WriteError(w, http.StatusForbidden, "DENIED", "only controllers ask for layers ahead, and this is the certificate of "+who.String())
		return
	}
	var req prefetch.Request
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxPrefetchBytes)).Decode(&req); err != nil {
		pullapi.WriteError(w, http.StatusBadRequest, "UNSUPPORTED", fmt.Sprintf("want a JSON object with repository, digest and size: %v", err))
		return
	}
	if err := m.prefetchLayer(r, who, req); err != nil {
		m.writeError(w, r, pullapi.Target{Kind: pullapi.Blobs}, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func (m *Mirror) prefetchLayer(r *http.Request, who access.Caller, req prefetch.Request) error {
	target, err := m.paths.Parse("/v2/" + req.Repository + "/blobs/" + req.Digest.String())
	if err != nil {
		return err
	}
	if target.Kind != pullapi.Blobs || target.Repository != req.Repository {
		return pullapi.ErrReference
	}
	upstream, err := m.upstreamOf(r, who)
	if err != nil {
		return err
	}
	account := m.access.AccountOf(wire.DesiredModel{Cluster: who.Cluster, Login: new(wire.Login(req.Login))}, time.Now())
	repo := Repository{Upstream: upstream, Name: req.Repository}.As(account)
	if !m.blobs.Stores(repo, req.Digest) {
		if err := m.blobs.CheckSpareRoom(req.Size, req.Room); err != nil {
			return err
		}
	}
	blob, err := m.Blob(r.Context(), repo, req.Digest)
	if err != nil {
		return err
	}
	defer blob.Close()
	if !m.blobs.Stores(repo, req.Digest) { // it would pass through to nobody
		return fill.ErrNoSpareRoom
	}
	if m.cfg.Tracker != nil {
		m.prefetched.add(upstream+"/"+req.Repository, req.Digest, time.Now())
	}
	return blob.Wait(r.Context(), blob.Size())
}

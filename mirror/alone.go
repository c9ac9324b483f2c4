package mirror

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
)

// serveAlone answers a request with pullapi.AloneParameter.
func (m *Mirror) serveAlone(w http.ResponseWriter, r *http.Request, repo Repository, d digest.Digest) error {
	ctx, cancel := context.WithTimeout(r.Context(), segmentWait)
	defer cancel()
	ask := m.blobs.AskAlone
	if r.URL.Query().Get(pullapi.AloneParameter) == pullapi.AloneWatch {
		ask = m.blobs.WatchAlone
	}
	alone, err := ask(ctx, repo, d)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(pullapi.AloneAnswer{Alone: alone}) // it fails only if the client has hung up
	return nil
}

package podendpoint

import (
	"errors"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientapi"
)

const (
	// connectTime leaves most of a client's 10 s for the hub, if a NetworkPolicy drops the packets.
	connectTime = 2 * time.Second
	// avoidTime is how long a shared endpoint that has not answered gets no request.
	avoidTime = 30 * time.Second
)

// shared is the cluster's shared endpoint. A nil one gets no request.
type shared struct {
	forward     *clientapi.Forwarder
	takesTokens bool
	log         *slog.Logger
	failed      atomic.Pointer[time.Time]
}

func newShared(cfg Config) (*shared, error) {
	if cfg.Shared == "" {
		return nil, nil //nolint:nilnil // see shared
	}
	forward, err := clientapi.NewForwarder(clientapi.ForwarderConfig{
		Upstream: cfg.Shared, Authorities: cfg.Authorities, ConnectTime: connectTime, Log: cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	return &shared{forward: forward, takesTokens: cfg.PlainTokens || forward.Upstream().Scheme == "https", log: cfg.Log}, nil
}

// try reports whether the shared endpoint has answered a read. Otherwise the hub does, as in a cluster without one.
func (s *shared) try(w http.ResponseWriter, r *http.Request) bool {
	if s == nil || r.ContentLength != 0 || clientapi.HasLogin(r) && !s.takesTokens {
		return false
	}
	if failed := s.failed.Load(); failed != nil && time.Since(*failed) < avoidTime {
		return false
	}
	err := s.forward.Try(w, r)
	if err != nil && !errors.Is(err, clientapi.ErrDeclined) && r.Context().Err() == nil {
		s.failed.Store(new(time.Now()))
		s.log.Warn("the shared endpoint does not answer, so the model hub is asked", "error", err)
	}
	return err == nil
}

package pullthrough

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/metricalias"
)

// settledAlias returns the released blobs under their name in release 0.0.1.
func (s *Server) settledAlias() prometheus.Collector {
	return metricalias.Of(s.released, "shoal_endpoint_settled_total",
		"Deprecated: use shoal_endpoint_released_blobs_total.", "way")
}

package mirror

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/metricalias"
)

// aliases returns the metrics under their names in release 0.0.1.
func (m *metrics) aliases() []prometheus.Collector {
	return []prometheus.Collector{
		metricalias.Of(m.manifestRequests, "shoal_mirror_upstream_requests_total",
			"Deprecated: use shoal_mirror_upstream_manifest_requests_total.", "result"),
	}
}

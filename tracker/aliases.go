package tracker

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/metricalias"
)

// aliases returns the metrics under their names in release 0.0.1.
func (m *metrics) aliases() []prometheus.Collector {
	return []prometheus.Collector{
		metricalias.Of(m.peers, "shoal_tracker_members", "Deprecated: use shoal_tracker_peers."),
		metricalias.Of(m.lostNodes, "shoal_tracker_nodes_lost_total", "Deprecated: use shoal_tracker_lost_peers_total."),
		metricalias.Of(m.progressNodes, "shoal_tracker_progress_nodes", "Deprecated: use shoal_tracker_reporting_nodes."),
	}
}

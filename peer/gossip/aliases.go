package gossip

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/metricalias"
)

// membersAlias returns the number of peers under its name in release 0.0.1.
func membersAlias(peers prometheus.Collector) prometheus.Collector {
	return metricalias.Of(peers, "shoal_gossip_members", "Deprecated: use shoal_gossip_peers.")
}

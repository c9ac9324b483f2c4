package nodereport

import "github.com/prometheus/client_golang/prometheus"

// originAlias returns the bytes from mirrors and registries under their name in release 0.0.1.
func (c *Collector) originAlias() prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "shoal_peer_origin_bytes_total",
		Help: `Deprecated: use shoal_peer_received_bytes_total{from="registry"}.`,
	}, func() float64 { return float64(c.transfers.Stats().FromRegistry) })
}

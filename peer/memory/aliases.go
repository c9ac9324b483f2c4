package memory

import "github.com/prometheus/client_golang/prometheus"

// The metrics under their names in release 0.0.1.
var (
	inMemoryAlias = prometheus.NewDesc("shoal_pagecache_resident_bytes",
		"Deprecated: use shoal_peer_model_in_memory_bytes.", []string{"model"}, nil)
	sizeAlias = prometheus.NewDesc("shoal_pagecache_model_bytes",
		"Deprecated: use shoal_peer_model_bytes.", []string{"model"}, nil)
	readAlias = prometheus.NewDesc("shoal_pagecache_read_bytes_total",
		"Deprecated: use shoal_peer_model_loaded_bytes_total.", []string{"model"}, nil)
)

func describeAliases(ch chan<- *prometheus.Desc) {
	ch <- inMemoryAlias
	ch <- sizeAlias
	ch <- readAlias
}

func collectAliases(ch chan<- prometheus.Metric, model string, s State) {
	ch <- prometheus.MustNewConstMetric(inMemoryAlias, prometheus.GaugeValue, float64(s.InMemory), model)
	ch <- prometheus.MustNewConstMetric(sizeAlias, prometheus.GaugeValue, float64(s.Total), model)
	ch <- prometheus.MustNewConstMetric(readAlias, prometheus.CounterValue, float64(s.Read), model)
}

package memory

import "github.com/prometheus/client_golang/prometheus"

// collector reads the Keeper's states when Prometheus asks for them.
type collector struct{ k *Keeper }

var (
	inMemoryDesc = prometheus.NewDesc("shoal_peer_model_in_memory_bytes", "Bytes of a model's files that are in memory (the page cache).", []string{"model"}, nil)
	sizeDesc     = prometheus.NewDesc("shoal_peer_model_bytes", "Size of a model's files.", []string{"model"}, nil)
	readDesc     = prometheus.NewDesc("shoal_peer_model_loaded_bytes_total", "Bytes of a model's files that were read from disk into memory.", []string{"model"}, nil)
)

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- inMemoryDesc
	ch <- sizeDesc
	ch <- readDesc
}

// Collect implements prometheus.Collector. Versions of a model can have the same name, and are added up.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	c.k.mu.Lock()
	defer c.k.mu.Unlock()
	sums := map[string]State{}
	for dir, s := range c.k.states {
		name := c.k.names[dir]
		sum := sums[name]
		sums[name] = State{InMemory: sum.InMemory + s.InMemory, Total: sum.Total + s.Total, Read: sum.Read + s.Read}
	}
	for name, s := range sums {
		ch <- prometheus.MustNewConstMetric(inMemoryDesc, prometheus.GaugeValue, float64(s.InMemory), name)
		ch <- prometheus.MustNewConstMetric(sizeDesc, prometheus.GaugeValue, float64(s.Total), name)
		ch <- prometheus.MustNewConstMetric(readDesc, prometheus.CounterValue, float64(s.Read), name)
	}
}

package peer

import "github.com/prometheus/client_golang/prometheus"

// collector reads the node's counts when Prometheus asks for them.
type collector struct {
	peer                                       *Peer
	received, imported, byRanges, sent, wasted *prometheus.Desc
	models, unchecked                          *prometheus.Desc
}

func newCollector(p *Peer) *collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &collector{
		peer: p,
		received: desc("shoal_peer_received_bytes_total",
			"Bytes of layers that were received, from: registry (the mirror, or an upstream registry itself) or peers.", "from"),
		imported:  desc("shoal_peer_imported_bytes_total", "Bytes of layers that were received from peers in other zones; shoal_peer_received_bytes_total has them too."),
		byRanges:  desc("shoal_peer_range_bytes_total", "Bytes of layers that peers in the same zone sent by HTTP ranges, because the node was fast; shoal_peer_received_bytes_total has them too."),
		sent:      desc("shoal_peer_sent_bytes_total", "Bytes of layers that were sent to peers."),
		wasted:    desc("shoal_peer_wasted_bytes_total", "Bytes of layers that were received twice or with wrong content."),
		models:    desc("shoal_peer_models", "Desired models by state.", "state"),
		unchecked: desc("shoal_peer_unchecked_layers", "Layers whose pieces are all verified and whose sha256 is still being checked."),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.received, c.imported, c.byRanges, c.sent, c.wasted, c.models, c.unchecked} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	count := func(desc *prometheus.Desc, n int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n), labels...)
	}
	sum := c.peer.transfers.Stats()
	count(c.received, sum.FromRegistry, "registry")
	count(c.received, sum.FromPeers, "peers")
	count(c.imported, sum.Imported)
	count(c.byRanges, sum.ByRanges)
	count(c.sent, sum.Sent)
	count(c.wasted, sum.Wasted)
	ch <- prometheus.MustNewConstMetric(c.unchecked, prometheus.GaugeValue, float64(c.peer.transfers.Unchecked()))
	states := map[string]int{StateResolving: 0, StateFetching: 0, StateReady: 0, StateFailed: 0}
	models, _ := c.peer.progress()
	for _, m := range models {
		states[m.State]++
	}
	for state, n := range states {
		ch <- prometheus.MustNewConstMetric(c.models, prometheus.GaugeValue, float64(n), state)
	}
}

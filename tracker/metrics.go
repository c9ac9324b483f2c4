package tracker

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/tracker/wire"
)

// metrics are the metrics of the tracker. cmd/shoal adds those of the HTTP server.
type metrics struct {
	announces     prometheus.Counter
	refused       *prometheus.CounterVec // by status
	leases        *prometheus.CounterVec // by kind
	ended         *prometheus.CounterVec // by reason
	lostNodes     prometheus.Counter
	swarms        prometheus.Gauge
	peers         prometheus.Gauge
	hashLookups   *prometheus.CounterVec // by result
	hashBytes     prometheus.Gauge
	desiredModels prometheus.Gauge
	progressNodes prometheus.Gauge
}

func newMetrics() *metrics {
	name := func(n string) string { return prometheus.BuildFQName("shoal", "tracker", n) }
	counter := func(n, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name(n), Help: help})
	}
	counters := func(n, help, label string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name(n), Help: help}, []string{label})
	}
	gauge := func(n, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: name(n), Help: help})
	}
	return &metrics{
		announces: counter("announces_total", "Accepted announces."),
		refused:   counters("requests_refused_total", "Requests answered with an error, by HTTP status.", "status"),
		leases: counters("leases_total",
			"Leases that were given, by kind: first (no node had the piece), import (only other zones had it), second (repeated, because the first node is slow), rescue (the holders do not send it), adopted (given by the tracker before its restart).", "kind"),
		ended: counters("leases_ended_total",
			"Leases that ended before their node had the piece, by reason: lapsed (overtaken by later leases), dropped (by the node), lost (the node left or died).", "reason"),
		lostNodes:     counter("lost_peers_total", "Peers that stopped announcing themselves in a swarm."),
		swarms:        gauge("swarms", "Swarms, one for each blob."),
		peers:         gauge("peers", "Live peers, counted once in each of their swarms."),
		hashLookups:   counters("hash_layer_lookups_total", "Requests for hash layers, by result (hit, miss).", "result"),
		hashBytes:     gauge("hash_layer_bytes", "Size of the cached hash layers."),
		desiredModels: gauge("desired_models", "Models in the desired set."),
		progressNodes: gauge("reporting_nodes", "Nodes that reported their progress in the last two minutes."),
	}
}

func (m *metrics) register(r prometheus.Registerer) error {
	for _, c := range []prometheus.Collector{
		m.announces, m.refused, m.leases, m.ended, m.lostNodes, m.swarms, m.peers,
		m.hashLookups, m.hashBytes, m.desiredModels, m.progressNodes,
	} {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// addChange adds what happened in a swarm between two counts.
func (m *metrics) addChange(before, after wire.SwarmCounts) {
	add := func(v *prometheus.CounterVec, label string, before, after int) {
		if after > before {
			v.WithLabelValues(label).Add(float64(after - before))
		}
	}
	add(m.leases, "first", before.First, after.First)
	add(m.leases, "import", before.Imports, after.Imports)
	add(m.leases, "second", before.Repeated, after.Repeated)
	add(m.leases, "rescue", before.Rescues, after.Rescues)
	add(m.leases, "adopted", before.Adopted, after.Adopted)
	add(m.ended, "lapsed", before.Lapsed, after.Lapsed)
	add(m.ended, "dropped", before.Dropped, after.Dropped)
	add(m.ended, "lost", before.Lost, after.Lost)
	m.peers.Add(float64(after.Nodes - before.Nodes))
}

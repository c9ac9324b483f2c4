package mirror

import "github.com/prometheus/client_golang/prometheus"

// metrics are described in docs/metrics.md.
type metrics struct {
	upstreamBytes    prometheus.Counter
	manifestRequests *prometheus.CounterVec // for manifests, by result
	sentBytes        prometheus.Counter
	passedBytes      prometheus.Counter
	evictedBytes     prometheus.Counter
	requests         *prometheus.CounterVec // for blobs, by result
	fills            prometheus.Counter
	fillsEnded       *prometheus.CounterVec // by result
	filling          prometheus.Gauge
	staleTags        prometheus.Counter
	pinned           prometheus.Gauge
}

func newMetrics() *metrics {
	name := func(n string) string { return prometheus.BuildFQName("shoal", "mirror", n) }
	counter := func(n, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name(n), Help: help})
	}
	counters := func(n, help, label string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name(n), Help: help}, []string{label})
	}
	return &metrics{
		upstreamBytes:    counter("upstream_bytes_total", "Bytes of blobs read from upstream registries."),
		manifestRequests: counters("upstream_manifest_requests_total", "Requests for manifests to upstream registries, by result (ok, refused, down).", "result"),
		sentBytes:        counter("sent_bytes_total", "Bytes of blobs sent to clients."),
		passedBytes:      counter("passed_bytes_total", "Bytes sent to clients of blobs for which the disk had no room."),
		evictedBytes:     counter("evicted_bytes_total", "Bytes of blobs that were removed from the disk to make room."),
		requests:         counters("blob_requests_total", "Requests for blobs, by result: hit (on disk), join (arriving), fill (started a download), error.", "result"),
		fills:            counter("fills_total", "Downloads of blobs from upstream that were started."),
		fillsEnded:       counters("fills_ended_total", "Downloads of blobs from upstream that ended, by result (ok, error, wrong_bytes).", "result"),
		filling:          prometheus.NewGauge(prometheus.GaugeOpts{Name: name("fills_running"), Help: "Downloads of blobs from upstream that are running."}),
		staleTags:        counter("stale_tags_total", "Tags that were answered with the last known digest because upstream was down."),
		pinned:           prometheus.NewGauge(prometheus.GaugeOpts{Name: name("pinned_blobs"), Help: "Blobs that desired models need, on disk or not yet. They are evicted last."}),
	}
}

func (m *metrics) register(r prometheus.Registerer) error {
	for _, c := range append(m.aliases(),
		m.upstreamBytes, m.manifestRequests, m.sentBytes, m.requests, m.fills, m.fillsEnded, m.filling, m.staleTags, m.pinned,
		m.passedBytes, m.evictedBytes,
	) {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

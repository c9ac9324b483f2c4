package mirror

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/shoal-project/shoal/mirror/internal/fill"
)

// metrics are described in docs/monitoring.md#metrics.
type metrics struct {
	fill.Metrics
	manifestRequests *prometheus.CounterVec // by result
	sharedRequests   *prometheus.CounterVec // by result
	sharedRead       prometheus.Counter
	sharedSent       prometheus.Counter
	staleTags        prometheus.Counter
	pinned           prometheus.Gauge
	diskFailing      prometheus.Gauge
}

func newMetrics() *metrics {
	name := func(n string) string { return prometheus.BuildFQName("shoal", "mirror", n) }
	counter := func(n, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name(n), Help: help})
	}
	counters := func(n, help string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name(n), Help: help}, []string{"result"})
	}
	return &metrics{
		Metrics: fill.Metrics{
			UpstreamBytes: counter("upstream_bytes_total", "Bytes of blobs read from upstream registries."),
			SentBytes:     counter("sent_bytes_total", "Bytes of blobs sent to clients."),
			PassedBytes:   counter("passed_bytes_total", "Bytes sent to clients of blobs that the disk could not store."),
			EvictedBytes:  counter("evicted_bytes_total", "Bytes of blobs that were removed from the disk to make room."),
			Requests:      counters("blob_requests_total", "Requests for blobs, by result: hit (on disk), join (arriving), fill (started a download), error."),
			Fills:         counter("fills_total", "Downloads of blobs from upstream that were started."),
			FillsEnded:    counters("fills_ended_total", "Downloads of blobs from upstream that ended, by result (ok, error, wrong_bytes)."),
			Filling:       prometheus.NewGauge(prometheus.GaugeOpts{Name: name("fills_running"), Help: "Downloads of blobs from upstream that are running."}),
		},
		manifestRequests: counters("upstream_manifest_requests_total", "Requests for manifests to upstream registries, by result (ok, refused, down)."),
		sharedRequests:   counters("shared_endpoint_requests_total", "Requests to the shared endpoint, by result (answered, outage, forwarded, refused, damaged)."),
		sharedRead:       prometheus.NewCounter(prometheus.CounterOpts{Name: "shoal_source_read_bytes_total", Help: "Bytes that the shared endpoint has read from model hubs."}),
		sharedSent:       counter("shared_endpoint_sent_bytes_total", "Bytes of files in the complete answers of the shared endpoint."),
		staleTags:        counter("stale_tags_total", "Tags that were answered with the last known digest because upstream was down."),
		pinned:           prometheus.NewGauge(prometheus.GaugeOpts{Name: name("pinned_blobs"), Help: "Blobs that desired models need, on disk or not yet."}),
		diskFailing:      prometheus.NewGauge(prometheus.GaugeOpts{Name: name("disk_failing"), Help: "1 while the mirror stores nothing because of errors of its disk, else 0."}),
	}
}

func (m *metrics) register(r prometheus.Registerer) error {
	for _, c := range []prometheus.Collector{
		m.UpstreamBytes, m.manifestRequests, m.SentBytes, m.Requests, m.Fills, m.FillsEnded, m.Filling, m.staleTags, m.pinned,
		m.PassedBytes, m.EvictedBytes, m.diskFailing, m.sharedRequests, m.sharedRead, m.sharedSent, m.spared(),
	} {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// spared returns the counter of how much more the mirror has sent than read. While the mirror reads ahead of its clients,
// the counter keeps its value: Prometheus would take a lower one for a restart.
func (m *metrics) spared() prometheus.CounterFunc {
	var mu sync.Mutex
	var most float64
	value := func(c prometheus.Counter) float64 {
		var sample dto.Metric
		_ = c.Write(&sample) // never fails for a counter
		return sample.GetCounter().GetValue()
	}
	opts := prometheus.CounterOpts{Name: "shoal_mirror_spared_bytes_total", Help: "Bytes sent to clients beyond those read from upstream."}
	return prometheus.NewCounterFunc(opts, func() float64 {
		mu.Lock()
		defer mu.Unlock()
		most = max(most, value(m.SentBytes)-value(m.UpstreamBytes))
		return most
	})
}

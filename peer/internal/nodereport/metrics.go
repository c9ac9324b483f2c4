package nodereport

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Sample is the state of a node at one moment.
type Sample struct {
	Report wire.Progress
	// States has the number of models in each state, also if that is 0.
	States map[string]int
	// LongestWait is for how long the oldest volume without files has waited.
	LongestWait time.Duration
	// Unsynced is store.Store.UnsyncedBytes.
	Unsynced int64
	// SentOfDrafts is how many bytes the controller has read.
	SentOfDrafts int64
}

// Collector reads the node's counts when Prometheus asks for them.
type Collector struct {
	// Waits gets the seconds that each volume has waited. Refusals counts the calls that were refused.
	Waits    prometheus.Histogram
	Refusals prometheus.Counter
	// Mounted gets a model's size whenever a volume first gets its files.
	Mounted prometheus.Counter

	transfers *transfer.Manager
	sample    func() Sample

	received, imported, byRanges, sent, wasted *prometheus.Desc
	models, unchecked, problems                *prometheus.Desc
	diskSize, diskRoom, longestWait, unsynced  *prometheus.Desc
	spare                                      *prometheus.Desc
}

// NewCollector returns a Collector that is not registered yet.
func NewCollector(transfers *transfer.Manager, sample func() Sample) *Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &Collector{
		transfers: transfers, sample: sample,
		received: desc("shoal_peer_received_bytes_total",
			"Bytes of layers that were received, from: registry (the mirror, or an upstream registry itself) or peers.", "from"),
		imported:    desc("shoal_peer_imported_bytes_total", "Bytes of layers that were received from peers in other zones; shoal_peer_received_bytes_total has them too."),
		byRanges:    desc("shoal_peer_range_bytes_total", "Bytes of layers that peers in the same zone sent by HTTP ranges instead of BitTorrent; shoal_peer_received_bytes_total has them too."),
		spare:       desc("shoal_peer_idle_mirror_bytes_total", "Bytes of layers that an idle mirror sent although other nodes had them; shoal_peer_received_bytes_total has them too."),
		sent:        desc("shoal_peer_sent_bytes_total", "Bytes of layers that were sent to peers, and of drafts to the controller."),
		wasted:      desc("shoal_peer_wasted_bytes_total", "Bytes of layers that were received twice or with wrong content."),
		models:      desc("shoal_peer_models", "Desired models by state.", "state"),
		unchecked:   desc("shoal_peer_unchecked_layers", "Layers whose pieces are all verified and whose headers or sha256 are being checked."),
		problems:    desc("shoal_peer_problem", "1 for each reason for which a person has to correct something on the node.", "reason"),
		diskSize:    desc("shoal_peer_disk_bytes", "Size of the file system for models."),
		diskRoom:    desc("shoal_peer_room_bytes", "How much more the node can store, if it removes the models that it does not need."),
		unsynced:    desc("shoal_peer_unsynced_bytes", "Verified bytes that are in memory, and not known to be on the disk yet."),
		longestWait: desc("shoal_peer_volume_longest_wait_seconds", "For how long the oldest volume without its model has waited."),
		Waits: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "shoal_peer_volume_wait_seconds", Help: "Time from the kubelet's first call for a volume until its model was available.",
			Buckets: []float64{0.1, 0.5, 1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600},
		}),
		Refusals: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "shoal_peer_volume_refusals_total", Help: "Calls for volumes that failed because a person has to correct something.",
		}),
		Mounted: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "shoal_peer_mounted_bytes_total", Help: "Sizes of the models that Pods have mounted, once for each Pod.",
		}),
	}
}

// Register registers the metrics.
func (c *Collector) Register(r prometheus.Registerer) error {
	return r.Register(c)
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		c.received, c.imported, c.byRanges, c.sent, c.wasted, c.models, c.unchecked, c.problems, c.diskSize, c.diskRoom, c.longestWait,
		c.unsynced, c.spare,
	} {
		ch <- d
	}
	c.Waits.Describe(ch)
	c.Refusals.Describe(ch)
	c.Mounted.Describe(ch)
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	count := func(desc *prometheus.Desc, n int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n), labels...)
	}
	sum, now := c.transfers.Stats(), c.sample()
	count(c.received, sum.FromRegistry, "registry")
	count(c.received, sum.FromPeers, "peers")
	count(c.imported, sum.Imported)
	count(c.byRanges, sum.ByRanges)
	count(c.spare, sum.Spare)
	count(c.sent, sum.Sent+now.SentOfDrafts)
	count(c.wasted, sum.Wasted)
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	gauge(c.unchecked, float64(c.transfers.Unchecked()))
	status := now.Report
	for state, n := range now.States {
		gauge(c.models, float64(n), state)
	}
	reasons := map[string]bool{}
	for _, p := range status.Problems {
		// Whether the node has a problem of some versions of containerd is known only to the controller.
		if !reasons[p.Reason] && p.ContainerdSince+p.ContainerdBefore == "" {
			reasons[p.Reason] = true
			gauge(c.problems, 1, p.Reason)
		}
	}
	if status.Disk.Size > 0 {
		gauge(c.diskSize, float64(status.Disk.Size))
		gauge(c.diskRoom, float64(status.Disk.Room))
	}
	gauge(c.longestWait, now.LongestWait.Seconds())
	gauge(c.unsynced, float64(now.Unsynced))
	c.Waits.Collect(ch)
	c.Refusals.Collect(ch)
	c.Mounted.Collect(ch)
}

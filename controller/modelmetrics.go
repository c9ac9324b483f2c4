package controller

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
)

// This file has the hub's metrics about ModelDistributions. They say the same as shoal status and
// shoal explain, and are calculated when Prometheus asks. So the series of a model end with it.

// listTimeout limits the wait for a cache that is still being filled.
const listTimeout = 5 * time.Second

// modelCollector implements prometheus.Collector.
type modelCollector struct {
	models                    client.Reader
	state, phase, size, nodes *prometheus.Desc
}

// newModelCollector returns a Collector that lists the ModelDistributions of a cache.
func newModelCollector(models client.Reader) *modelCollector {
	// Prometheus and its users attach labels such as namespace and cluster themselves, so these have other names.
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, append([]string{"model"}, labels...), nil)
	}
	return &modelCollector{
		models: models,
		state:  desc("shoal_model_state", "1 for the state that shoal explain finds, 0 for the others.", "state"),
		phase:  desc("shoal_model_phase", "1 for the phase of the ModelDistribution.", "phase"),
		size:   desc("shoal_model_bytes", "Size of the model's image."),
		nodes:  desc("shoal_model_nodes", "Nodes that should preload the model: wanted, on_disk, in_memory or failed.", "member", "state"),
	}
}

// Describe implements prometheus.Collector.
func (c *modelCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.state, c.phase, c.size, c.nodes} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *modelCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), listTimeout)
	defer cancel()
	var list v1alpha1.ModelDistributionList
	if err := c.models.List(ctx, &list); err != nil {
		ch <- prometheus.NewInvalidMetric(c.state, err) // no series would look like no problem
		return
	}
	for i := range list.Items {
		c.collectModel(ch, &list.Items[i])
	}
}

func (c *modelCollector) collectModel(ch chan<- prometheus.Metric, d *v1alpha1.ModelDistribution) {
	gauge := func(desc *prometheus.Desc, value int64, labels ...string) {
		labels = append([]string{d.Namespace + "." + d.Name}, labels...)
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
	}
	now := diagnosis.Describe(d)
	for _, state := range diagnosis.States() {
		if state == now.State {
			gauge(c.state, 1, state)
		} else {
			gauge(c.state, 0, state)
		}
	}
	gauge(c.phase, 1, string(now.Phase))
	gauge(c.size, d.Status.Bytes)
	for _, cluster := range d.Status.Clusters {
		n := cluster.Nodes
		for state, count := range map[string]int32{"wanted": n.Wanted, "on_disk": n.OnDisk, "in_memory": n.InMemory, "failed": n.Failed} {
			gauge(c.nodes, int64(count), cluster.Name, state)
		}
	}
}

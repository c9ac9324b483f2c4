// Package metricalias serves a metric under the name that an earlier release gave it, so that
// dashboards and alerts keep working. The files aliases.go of the components call it.
package metricalias

import (
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Of returns a collector that repeats the values of current, which is one counter or gauge. labels
// are the earlier names of its labels, in the alphabetical order of their current names.
func Of(current prometheus.Collector, name, help string, labels ...string) prometheus.Collector {
	return alias{current, prometheus.NewDesc(name, help, labels, nil)}
}

type alias struct {
	current prometheus.Collector
	desc    *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (a alias) Describe(ch chan<- *prometheus.Desc) { ch <- a.desc }

// Collect implements prometheus.Collector.
func (a alias) Collect(ch chan<- prometheus.Metric) {
	current := make(chan prometheus.Metric)
	go func() {
		defer close(current)
		a.current.Collect(current)
	}()
	for m := range current {
		ch <- a.rename(m)
	}
}

func (a alias) rename(m prometheus.Metric) prometheus.Metric {
	var sample dto.Metric
	if err := m.Write(&sample); err != nil {
		return prometheus.NewInvalidMetric(a.desc, err)
	}
	var values []string
	for _, label := range sample.GetLabel() {
		values = append(values, label.GetValue())
	}
	if counter := sample.GetCounter(); counter != nil {
		return prometheus.MustNewConstMetric(a.desc, prometheus.CounterValue, counter.GetValue(), values...)
	}
	return prometheus.MustNewConstMetric(a.desc, prometheus.GaugeValue, sample.GetGauge().GetValue(), values...)
}

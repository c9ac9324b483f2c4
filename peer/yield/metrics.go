package yield

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"
)

// collector reads the Governor's state when Prometheus asks for it.
type collector struct {
	governor                      *Governor
	limit, share, pressures, mode *prometheus.Desc
}

func newCollector(g *Governor) *collector {
	return &collector{
		governor: g,
		limit: prometheus.NewDesc("shoal_yield_limit_bytes_per_second",
			"What transfers are limited to, +Inf where there is no limit.", []string{"direction"}, nil),
		share: prometheus.NewDesc("shoal_yield_running_ratio",
			"Share of the time in which transfers run. They pause in the rest.", nil, nil),
		pressures: prometheus.NewDesc("shoal_yield_pressure_ratio",
			"Share of the time in which the serving pods stalled, as last measured.", []string{"resource"}, nil),
		mode: prometheus.NewDesc("shoal_yield_mode",
			"1 for what transfers yield to: pods, pods_and_peer, cpu_probe or nothing. Absent with --no-yield.", []string{"mode"}, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.limit
	ch <- c.share
	ch <- c.pressures
	ch <- c.mode
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	p := c.governor.Pressure()
	for name, n := range map[string]int64{
		"download": p.Limits.Download, "upload": p.Limits.Upload, "background": p.Limits.Background,
	} {
		v := float64(n)
		if n >= Unlimited {
			v = math.Inf(1)
		}
		ch <- prometheus.MustNewConstMetric(c.limit, prometheus.GaugeValue, v, name)
	}
	ch <- prometheus.MustNewConstMetric(c.share, prometheus.GaugeValue, p.Share)
	if mode := c.governor.mode.Load(); mode != nil {
		ch <- prometheus.MustNewConstMetric(c.mode, prometheus.GaugeValue, 1, *mode)
	}
	for i, share := range p.Stalls {
		ch <- prometheus.MustNewConstMetric(c.pressures, prometheus.GaugeValue, share, Resource(i).String())
	}
}

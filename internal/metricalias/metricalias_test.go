package metricalias

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

func TestOf(t *testing.T) {
	counter := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "new_total"}, []string{"result"})
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "peers"})
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(counter, gauge, Of(counter, "old_total", "", "way"), Of(gauge, "members", ""))
	counter.WithLabelValues("linked").Add(3)
	counter.WithLabelValues("dropped").Inc()
	gauge.Set(7)

	page := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
	for _, want := range []string{
		"# TYPE old_total counter", `old_total{way="linked"} 3`, `old_total{way="dropped"} 1`,
		`new_total{result="linked"} 3`, "# TYPE members gauge", "members 7",
	} {
		if !strings.Contains(page.Body.String(), want+"\n") {
			t.Errorf("no line %q in\n%s", want, page.Body)
		}
	}
}

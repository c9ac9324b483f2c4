package mirror

import (
	"testing"

	dto "github.com/prometheus/client_model/go"
)

func TestSparedBytes(t *testing.T) {
	m := newMetrics()
	spared := m.spared()
	for _, step := range []struct {
		what             string
		read, sent, want float64
	}{
		{"it reads ahead", 100, 0, 0},
		{"three clients", 0, 300, 200},
		{"it reads another blob", 50, 0, 200},
		{"two clients", 0, 100, 250},
	} {
		m.UpstreamBytes.Add(step.read)
		m.SentBytes.Add(step.sent)
		var sample dto.Metric
		if err := spared.Write(&sample); err != nil || sample.GetCounter().GetValue() != step.want {
			t.Errorf("%s: %v, %v, want %v", step.what, sample.GetCounter(), err, step.want)
		}
	}
}

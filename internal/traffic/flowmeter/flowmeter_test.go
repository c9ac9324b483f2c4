package flowmeter

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowest(t *testing.T) {
	for name, c := range map[string]struct {
		reading, hashing, writing float64
		want                      Step
	}{
		"a slow source":                 {9, 1, 2, Reading},
		"a slow target":                 {1, 1, 10, Writing},
		"a slow CPU":                    {1, 9, 2, Hashing},
		"a target that nearly keeps up": {8, 1, 10, Writing},
		"a source that nearly keeps up": {4, 6, 8, Reading},
	} {
		if got := slowest(c.reading, c.hashing, c.writing); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestMeter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Meter
		work := func(s Step, d time.Duration) { // at 1000 bytes per second
			for range d / (10 * time.Millisecond) {
				m.Begin(s)
				time.Sleep(10 * time.Millisecond)
				m.End(s)
				m.CountBytes(Reading, 10)
				m.CountBytes(Writing, 10)
			}
		}
		check := func(when string, want Flow) {
			t.Helper()
			if got := m.Flow(); got != want || !got.IsValid() {
				t.Errorf("%s: %+v, want %+v", when, got, want)
			}
		}
		work(Reading, time.Second)
		check("at the beginning", Flow{})
		work(Reading, 5*time.Minute)
		check("after a while", Flow{Reading, 1000})
		work(Writing, 10*time.Second)
		check("after a change", Flow{Writing, 1000})
		m.CountBytes(Reading, 1e5)
		check("with bytes that were read ahead", Flow{Writing, 1000})
		time.Sleep(5 * time.Second)
		check("in a pause", Flow{})
		work(Writing, time.Second)
		check("after the pause", Flow{Writing, 1000})
		m.Begin(Reading)
		time.Sleep(2 * time.Minute)
		check("while a read hangs", Flow{Reading, 0})
	})
}

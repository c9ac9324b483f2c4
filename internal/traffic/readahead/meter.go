package readahead

import "time"

const (
	// The rate is measured over minWindow, or over windowRoundTrips round trips if that is longer, up to maxWindow.
	minWindow, maxWindow = 150 * time.Millisecond, 2 * time.Second
	windowRoundTrips     = 8
	// maxFarWindow replaces maxWindow if the distance makes round trips long, and not a slow server.
	maxFarWindow = 10 * time.Second
	// maxGrainyWindow ends the wait for window.streamBytes.
	maxGrainyWindow = 3 * time.Second
	// meanTime is over how long a meanRate is averaged, at most.
	meanTime = 30 * time.Second
	// idleAfter is after how long without a range the measurement starts again.
	idleAfter = 500 * time.Millisecond
)

// window says over how long a rate is measured, at least.
type window struct {
	time           time.Duration
	distanceFactor int   // multiplies the server's Distance
	streamBytes    int64 // what each stream should move, if its bytes come in large steps
}

// usualWindow is for streams whose bytes arrive evenly.
func usualWindow() window { return window{time: minWindow, distanceFactor: windowRoundTrips} }

// sample is the result of a window.
type sample struct {
	rate float64 // bytes per second
	took time.Duration
	// isSettled is false after a change: new connections start slowly, and old ones end only with their ranges.
	isSettled bool
}

// meanRate is the rate of several samples. One says little: the rate dips when blobs end together, and a socket passes
// on bytes in bursts. No trial could beat a burst, and any trial would beat a dip.
type meanRate struct {
	rate float64 // bytes per second
	over time.Duration
}

func (m *meanRate) add(s sample) {
	m.over = max(min(m.over+s.took, meanTime), s.took)
	m.rate += (s.rate - m.rate) * s.took.Seconds() / m.over.Seconds()
}

// meter measures the rate of all streams of a Tuner, one window after the other. It decides nothing.
type meter struct {
	running   int       // ranges
	idle      time.Time // when running last became 0
	roundTrip time.Duration
	mean      meanRate // of the settled samples since the streams have changed

	start     time.Time // of the window
	bytes     int64     // in the window
	unsettled bool      // see sample
	ending    int       // ranges that have to end before a window is settled
}

func (m *meter) noteAnswer(took time.Duration) {
	if m.roundTrip == 0 || took < m.roundTrip {
		m.roundTrip = took
	}
}

// countRunning adds n to the running ranges. It reports whether they end an idle period.
func (m *meter) countRunning(n int, now time.Time) (wasIdle bool) {
	wasIdle = n >= 0 && m.running == 0 && now.Sub(m.idle) >= idleAfter
	m.running += n
	if n < 0 {
		m.ending = max(0, m.ending+n)
		if m.running == 0 {
			m.idle = now
		}
	}
	return wasIdle
}

// restart forgets everything but the running ranges.
func (m *meter) restart(now time.Time) {
	*m = meter{running: m.running, start: now, unsettled: true}
}

// beginWindow drops the bytes of the current window.
func (m *meter) beginWindow(now time.Time) { m.start, m.bytes = now, 0 }

// noteChange records that the number of streams has changed.
func (m *meter) noteChange(toFewer bool) {
	m.unsettled, m.ending, m.mean = true, 0, meanRate{}
	if toFewer {
		m.ending = m.running
	}
}

// countBytes adds n bytes. If that completes a window, it returns the sample and true.
func (m *meter) countBytes(n int64, w window, distance time.Duration, now time.Time) (sample, bool) {
	m.bytes += n
	took := now.Sub(m.start)
	forAnswers := min(windowRoundTrips*m.roundTrip, maxWindow)
	forDistance := min(time.Duration(w.distanceFactor)*distance, maxFarWindow)
	isGrainy := m.bytes < int64(m.running)*w.streamBytes && took < maxGrainyWindow
	if took < max(w.time, forAnswers, forDistance) || isGrainy {
		return sample{}, false
	}
	s := sample{rate: float64(m.bytes) / took.Seconds(), took: took, isSettled: !m.unsettled}
	if s.isSettled {
		m.mean.add(s)
	}
	m.beginWindow(now)
	m.unsettled = m.ending > 0
	return s, true
}

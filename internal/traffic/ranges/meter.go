package ranges

import (
	"cmp"
	"math"
	"time"
)

// meterTime is the time constant of a Meter, unless it has its own.
const meterTime = 250 * time.Millisecond

// Meter measures a rate. Bytes lose weight as they get older, so it forgets the rate of an earlier download.
//
// A window that follows a Meter grows like TCP's in slow start: while the window limits the rate, each round trip adds
// its bytes to the Meter. It never grows beyond what has really arrived. The zero value is usable.
type Meter struct {
	bytes float64 // the weighted sum at the time `at`
	at    time.Time
	span  time.Duration // the time constant; 0 means meterTime
}

// Add records that n bytes have arrived.
func (m *Meter) Add(n int64, now time.Time) {
	m.bytes = m.sum(now) + float64(n)
	if now.After(m.at) {
		m.at = now
	}
}

// Within returns how many bytes arrive within d at the current rate.
func (m Meter) Within(d time.Duration, now time.Time) int64 {
	return int64(m.sum(now) * d.Seconds() / m.seconds())
}

func (m Meter) sum(now time.Time) float64 {
	return m.bytes * math.Exp(-max(0, now.Sub(m.at).Seconds())/m.seconds())
}

func (m Meter) seconds() float64 { return cmp.Or(m.span, meterTime).Seconds() }

// Package flowmeter finds out which step of a transfer holds up the others. Packings, copies and the
// mirror call it, and shoal explain shows the result.
//
// Reading and writing have the same rate, because the faster one waits for the slower one. So a Meter
// compares for how long each step is busy. A step that waits for another one must not count as busy.
package flowmeter

import (
	"math"
	"sync"
	"time"
)

// Step is a part of a transfer. Its values appear in reports and in the status of models.
type Step string

// The steps of a transfer.
const (
	Reading Step = "Reading"
	Hashing Step = "Hashing"
	Writing Step = "Writing"
)

// Flow describes about the last 20 seconds of a transfer. It is zero if the transfer pauses, or has just begun.
type Flow struct {
	Slowest Step `json:"slowest"`
	// BytesPerSecond leaves out the time in which the transfer had nothing to do.
	BytesPerSecond int64 `json:"bytesPerSecond"`
}

// IsValid reports whether a Meter can have returned f.
func (f Flow) IsValid() bool {
	switch f.Slowest {
	case Reading, Hashing, Writing:
		return f.BytesPerSecond >= 0
	}
	return f == Flow{}
}

const (
	// memory is the age at which a measurement has 1/e of its weight. One chunk of an upload takes as long.
	memory = 10 * time.Second
	// minActive is how long a transfer has to work before it is judged. Small blobs only show the round trips.
	minActive = 2 * time.Second
	// maxPause is how long a result stays after the last step has ended.
	maxPause = 2 * time.Second
	// hashingLead is how many times longer than reading the hashing has to take to be the slowest step. Sources
	// are read ahead, so a stream that still waits for one would gain little from faster hashing.
	hashingLead = 3
)

// Meter measures all streams of one transfer. It is safe for concurrent use. Its zero value is ready, and a
// nil Meter measures nothing.
type Meter struct {
	mu                        sync.Mutex
	at, activeAt              time.Time // of the sums; when a step was last busy
	reading, hashing, writing load
	activeSeconds             float64
}

// load is how busy one step is.
type load struct {
	streams int     // that are in it now
	seconds float64 // of all streams together
	bytes   float64
}

// Begin notes that a stream is busy with a step, until it calls End.
func (m *Meter) Begin(s Step) { m.addStreams(s, 1) }

// End undoes one Begin.
func (m *Meter) End(s Step) { m.addStreams(s, -1) }

func (m *Meter) addStreams(s Step, n int) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance()
	m.loadOf(s).streams += n
}

func (m *Meter) loadOf(s Step) *load {
	switch s {
	case Hashing:
		return &m.hashing
	case Writing:
		return &m.writing
	}
	return &m.reading
}

// CountBytes notes that n bytes were read or written.
func (m *Meter) CountBytes(s Step, n int) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance()
	m.loadOf(s).bytes += float64(n)
}

// advance lets the sums fade, and adds the time since its last call. m.mu is held.
func (m *Meter) advance() {
	now := time.Now()
	kept := math.Exp(-now.Sub(m.at).Seconds() / memory.Seconds())
	added := memory.Seconds() * (1 - kept)
	m.at, m.activeSeconds = now, m.activeSeconds*kept
	active := false
	for _, l := range []*load{&m.reading, &m.hashing, &m.writing} {
		l.seconds, l.bytes = l.seconds*kept, l.bytes*kept
		if l.streams > 0 {
			l.seconds += float64(l.streams) * added
			active = true
		}
	}
	if active {
		m.activeSeconds += added
		m.activeAt = now
	}
}

// Flow returns the present result. It includes steps that have not ended, such as a read that hangs.
func (m *Meter) Flow() Flow {
	if m == nil {
		return Flow{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance()
	if m.activeSeconds < minActive.Seconds() || m.at.Sub(m.activeAt) > maxPause {
		return Flow{}
	}
	step, bytes := slowest(m.reading.seconds, m.hashing.seconds, m.writing.seconds), m.reading.bytes
	if step == Writing {
		bytes = m.writing.bytes // what was read ahead would make a slow upload look faster
	}
	return Flow{Slowest: step, BytesPerSecond: int64(bytes / m.activeSeconds)}
}

// slowest compares the busy times of the steps. A stream reads and hashes in turn, so these two add up.
func slowest(reading, hashing, writing float64) Step {
	switch {
	case writing > reading+hashing:
		return Writing
	case hashing > hashingLead*reading:
		return Hashing
	}
	return Reading
}

package patience

import (
	"sync"
	"time"
)

const (
	// A timer fires every beat. If it has not fired for longestGap, the process has stood still.
	// Shorter pauses are harmless, because others may be silent for at least two seconds.
	beat, longestGap = 500 * time.Millisecond, time.Second
	// catchUp is how long the process may need to hear from the others after a pause.
	catchUp = 2 * time.Second
	// A process that pauses all the time still has to get rid of dead peers. So after longestExcuse
	// without a calm moment, further pauses do not count.
	longestExcuse = time.Minute
)

// Pauses notices that this process has not run, as under a CPU limit, in swap, or while its virtual
// machine moved. Afterwards all others look silent, although they were not.
//
// The zero value notices nothing until Watch is called. Several goroutines may use it.
type Pauses struct {
	mu          sync.Mutex
	timer       *time.Timer // nil unless it watches
	ranAt       time.Time
	first, last time.Time // the ends of pauses that have followed each other within catchUp
}

// Watch notices pauses until Stop is called.
func (p *Pauses) Watch() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ranAt = time.Now()
	p.timer = time.AfterFunc(beat, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.timer != nil {
			p.noteRunning(time.Now())
			p.timer.Reset(beat)
		}
	})
}

// Stop ends Watch. It may be called more than once.
func (p *Pauses) Stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
	}
}

// ExcuseOthers reports whether a pause explains why nothing has arrived lately.
func (p *Pauses) ExcuseOthers(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil {
		return false
	}
	p.noteRunning(now) // after a pause, the caller may run before the timer
	return now.Sub(p.last) < catchUp && now.Sub(p.first) < longestExcuse
}

func (p *Pauses) noteRunning(now time.Time) {
	if now.Sub(p.ranAt) > longestGap {
		if p.ranAt.Sub(p.last) >= catchUp {
			p.first = now
		}
		p.last = now
	}
	if now.After(p.ranAt) {
		p.ranAt = now
	}
}

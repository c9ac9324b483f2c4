package tracker

import (
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// rate is how fast a node gets a model: first to its disk, then into its memory.
type rate struct {
	onDisk    bool // the node has the model, and reads it into memory now
	since     time.Time
	from      int64   // bytes at that time
	perSecond float64 // bytes per second; 0 before the first measurement
}

const (
	// minRateTime is the shortest time over which the rate is measured. Pieces arrive in bursts.
	minRateTime = 5 * time.Second
	// maxTimeLeft limits estimates. "30 days" is enough to show that something is wrong.
	maxTimeLeft = 30 * 24 * time.Hour
)

// update returns the rate after a new report about the model. Each measurement counts as much as all earlier ones together.
// Example: 500 bytes in 5 s followed by 250 bytes in 5 s gives (100 + 50) / 2 = 75 bytes per second.
func (r rate) update(m *wire.ModelProgress, now time.Time) rate {
	onDisk := m.State == stateReady
	done := m.Bytes
	if onDisk {
		done = m.InMemoryBytes
	}
	took := now.Sub(r.since)
	switch {
	case r.since.IsZero() || onDisk != r.onDisk || done < r.from:
		return rate{onDisk: onDisk, since: now, from: done}
	case took < minRateTime:
		return r
	}
	perSecond := float64(done-r.from) / took.Seconds()
	if r.perSecond > 0 {
		perSecond = (perSecond + r.perSecond) / 2
	}
	return rate{onDisk: onDisk, since: now, from: done, perSecond: perSecond}
}

// timeLeft returns how long the node still needs for a model. It returns 0 if that is unknown, or if the node has the model.
// In the Memory tier, the node is done only when the model is in memory.
func (r *report) timeLeft(m *wire.ModelProgress, tier string) time.Duration {
	missing := m.Total - m.Bytes
	if m.State == stateReady {
		missing = 0
		if tier == wire.TierMemory && !isInMemory(m) {
			missing = fileBytes(m) - max(0, m.InMemoryBytes)
		}
	}
	perSecond := r.rates[m.Name].perSecond
	if missing <= 0 || perSecond < 1 {
		return 0
	}
	// The limit is applied before the conversion: at one byte per second, a large model exceeds the range of a Duration.
	return time.Duration(min(float64(missing)/perSecond, float64(maxTimeLeft/time.Second))) * time.Second
}

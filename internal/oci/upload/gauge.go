package upload

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// The buffers between source and registry hold several seconds of a slow link. Bytes pass the slower
// end evenly, and the faster one in bursts, which a trial would take for a gain. So the tuner gets
// the rate of the slower end.

const (
	// sampleInterval is how often both ends of a blob are read.
	sampleInterval = 50 * time.Millisecond
	// gaugeTime is how long samples are collected to find the slower end.
	gaugeTime = time.Second
	// The source becomes the slower end if feeds are empty in more than oftenEmpty of the samples,
	// and stays so until they are in less than rarelyEmpty.
	oftenEmpty, rarelyEmpty = 0.3, 0.1
)

// gauge finds the slower end of a transfer.
type gauge struct {
	atSource       bool
	total          ends // of all blobs
	since          time.Time
	samples, empty float64
}

// add records whether a feed is empty, and reports whether the slower end has changed.
func (g *gauge) add(isEmpty bool, now time.Time) (changed bool) {
	if g.samples == 0 {
		g.since = now
	}
	if g.samples++; isEmpty {
		g.empty++
	}
	if now.Sub(g.since) < gaugeTime {
		return false
	}
	before, limit := g.atSource, oftenEmpty
	if before {
		limit = rarelyEmpty
	}
	// A feed is also empty while it waits for its first range, although later ones pile up.
	buffersFill := !before && g.total.arrived > 2*g.total.delivered
	*g = gauge{atSource: g.empty > limit*g.samples && !buffersFill, total: g.total}
	return g.atSource != before
}

// ends are the offsets of a blob at its source and at the registry.
type ends struct{ arrived, delivered int64 }

// measure follows the reading of a blob from an offset on. It returns a readahead.Caller.Arrived,
// and a function for the bytes of each block. These count only if the stream reports no arrivals,
// which are far more even.
func (t *turn) measure(offset int64) (arrived, filled func(n int)) {
	if t == nil {
		return nil, func(int) {}
	}
	t.arrived.Store(offset)
	var reports atomic.Bool
	arrived = func(n int) {
		reports.Store(true)
		t.arrived.Add(int64(n))
	}
	return arrived, func(n int) {
		if !reports.Load() {
			t.arrived.Add(int64(n))
		}
	}
}

// follow samples an attempt until stop is called. delivered returns how far the registry has got.
func (t *turn) follow(ctx context.Context, f *feed, delivered func() int64) (stop func()) {
	if t == nil {
		return func() {}
	}
	last := ends{f.at, delivered()}
	sample := func(isEmpty bool) {
		now := ends{max(t.arrived.Load(), last.arrived), max(delivered(), last.delivered)}
		t.count(last, now, isEmpty)
		last = now
	}
	return concurrent.Start(ctx, func(ctx context.Context) {
		for range concurrent.Ticks(ctx, sampleInterval, nil) {
			sample(len(f.full) == 0)
		}
		sample(false)
	})
}

// count passes the bytes between two samples to the tuner.
func (t *turn) count(last, now ends, isEmpty bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now != last {
		t.alive = time.Now()
	}
	t.gauge.total.arrived += now.arrived - last.arrived
	t.gauge.total.delivered += now.delivered - last.delivered
	// The feeds of a trial begin empty, and its two rates must be from the same end. A feed also runs
	// empty after its last bytes.
	isDraining := isEmpty && t.size-now.arrived <= lastBytes
	if t.sending && !isDraining && !t.tuner.IsTrying() && t.gauge.add(isEmpty, time.Now()) {
		t.tuner.ForgetRates(time.Now())
	}
	from, to := last.delivered, now.delivered
	if t.gauge.atSource {
		from, to = last.arrived, now.arrived
	}
	t.at = now
	if to > from {
		t.informTuner()
		t.tuner.CountBytes(to-from, time.Now())
	}
}

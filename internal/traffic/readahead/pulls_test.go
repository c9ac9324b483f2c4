package readahead

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var pullLimits = Limits{Least: 2, Most: 32, Total: 32, Far: FarStreams}

func TestOpening(t *testing.T) {
	const mb = 1e6
	for name, tt := range map[string]struct {
		each, all float64
		after     time.Duration
		want      int
	}{
		"each connection is limited":     {10 * mb, 1000 * mb, 400 * time.Millisecond, 32},
		"the link is full with eight":    {10 * mb, 70 * mb, time.Second, 16},
		"later trials take the rest":     {10 * mb, 70 * mb, time.Minute, 8},
		"usual trials find a small gain": {10 * mb, 35 * mb, time.Minute, 4},
		"the link is the limit":          {100 * mb, 25 * mb, 2 * time.Second, 2},
	} {
		t.Run(name, func(t *testing.T) {
			p := simulateUpstream(32)
			p.Tuner = NewPullTuner(pullLimits).Tuner
			if p.run(tt.after, tt.each, tt.all); p.PerBlob() != tt.want {
				t.Errorf("%d streams, want %d", p.PerBlob(), tt.want)
			}
		})
	}
}

// New connections are fast until they lose their first packets, which hides most of the gain of the first trial.
func TestOpeningWithLongWindows(t *testing.T) {
	p := simulateUpstream(32)
	p.Tuner = NewPullTuner(pullLimits).Tuner
	p.Distance.Note(30 * time.Millisecond)
	p.run(500*time.Millisecond, 1.7e6, 5e6)
	if p.run(time.Second, 0.7e6, 5e6); p.PerBlob() < 16 {
		t.Errorf("%d streams", p.PerBlob())
	}
}

func TestStreamsOfATrialAreNotSure(t *testing.T) {
	p, tuner := simulateUpstream(32), NewPullTuner(pullLimits)
	p.Tuner = tuner.Tuner
	for range 1000 {
		if p.run(50*time.Millisecond, 100e6, 25e6); tuner.SureStreams() > 2 {
			t.Fatalf("%d streams on a full link", tuner.SureStreams())
		}
	}
	if p.run(10*time.Minute, 1e6, 1000e6); tuner.SureStreams() < 16 {
		t.Errorf("%d streams on limited connections", tuner.SureStreams())
	}
}

func TestRefusalEndsTheOpening(t *testing.T) {
	p := simulateUpstream(32)
	p.Tuner = NewPullTuner(pullLimits).Tuner
	for p.PerBlob() < openingStreams {
		p.run(time.Millisecond, 10e6, 1000e6)
	}
	p.run(time.Millisecond, 10e6, 1000e6)
	p.Throttle(p.now)
	if p.run(time.Second, 10e6, 1000e6); p.PerBlob() != openingStreams-1 {
		t.Errorf("%d streams after one of %d was refused", p.PerBlob(), openingStreams)
	}
}

func TestRefusalsLeaveOneStreamForEachBlob(t *testing.T) {
	tuner := NewPullTuner(pullLimits)
	tuner.CountBlobs(4)
	tuner.CountRunning(8, time.Now())
	for range 4 {
		tuner.Throttle(time.Now())
	}
	if tuner.PerBlob() != 1 {
		t.Errorf("%d streams for each of 4 blobs, after 4 of 8 were refused", tuner.PerBlob())
	}
}

// simulatedServer sends ranges in virtual time.
type simulatedServer struct {
	each, all float64 // bytes per second of a connection, and of the link

	running, most, requests atomic.Int64
}

func (s *simulatedServer) fetch(_ context.Context, _ int64, buf []byte, arrived func(int)) error {
	s.running.Add(1)
	defer s.running.Add(-1)
	s.requests.Add(1)
	s.most.Store(max(s.most.Load(), s.running.Load()))
	const step = 10 * time.Millisecond
	for left := len(buf); left > 0; {
		<-time.After(step)
		n := min(left, int(min(s.each, s.all/float64(s.running.Load()))*step.Seconds()))
		arrived(n)
		left -= n
	}
	return nil
}

func TestSlowReaderGetsNoTrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mib = 1 << 20
		s := &simulatedServer{each: 400 * mib, all: 4000 * mib}
		file := File{Size: 96 * mib, RangeBytes: mib, Fetch: s.fetch}
		r := Open(t.Context(), NewPullTuner(pullLimits).Tuner, file, 0)
		defer r.Close()
		for range 96 {
			<-time.After(25 * time.Millisecond) // virtual time
			if _, err := io.CopyN(io.Discard, r, mib); err != nil {
				t.Fatal(err)
			}
		}
		if s.most.Load() > 2 {
			t.Errorf("%d connections", s.most.Load())
		}
	})
}

func TestPullOfOneFile(t *testing.T) {
	const mib, size = 1 << 20, 96 << 20
	for name, tt := range map[string]struct {
		each, all      float64
		within         time.Duration // of virtual time
		most, requests int64         // at most
	}{
		// The link alone needs 19.2 seconds.
		"slow connections end together": {mib / 2, 5 * mib, 20 * time.Second, 32, 500},
		"a slow link keeps long ranges": {5 * mib, 5 * mib, 20 * time.Second, 8, 48},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, began := &simulatedServer{each: tt.each, all: tt.all}, time.Now()
				file := File{Size: size, RangeBytes: 4 * mib, Stretch: true, Fetch: s.fetch}
				r := Open(t.Context(), NewPullTuner(pullLimits).Tuner, file, 0)
				defer r.Close()
				if n, err := io.Copy(io.Discard, r); n != size || err != nil || time.Since(began) > tt.within {
					t.Errorf("%d bytes in %v: %v", n, time.Since(began), err)
				}
				if s.most.Load() > tt.most || s.requests.Load() > tt.requests {
					t.Errorf("%d connections, %d requests", s.most.Load(), s.requests.Load())
				}
			})
		})
	}
}

package readahead

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestRangesPileUpOnlyBehindASlowRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var begun atomic.Int64
		first, others := make(chan struct{}), make(chan struct{})
		f := File{Size: 1000, RangeBytes: 10, Fetch: func(_ context.Context, off int64, _ []byte, _ func(int)) error {
			if begun.Add(1); off == 0 {
				<-first
			} else {
				<-others
			}
			return nil
		}}
		tuner := NewTuner(Limits{Least: 2, Most: 2, Total: 8})
		r := Open(t.Context(), tuner, f, 0)
		close(others)
		if synctest.Wait(); begun.Load() != 8 {
			t.Errorf("%d ranges while the first one hangs, with memory for 8", begun.Load())
		}
		close(first)
		if _, err := io.CopyN(io.Discard, r, 71); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); begun.Load() != 9 {
			t.Errorf("%d ranges while the reader rests in the eighth, with 2 streams", begun.Load())
		}
		if r.Close(); tuner.memory.held.Load() != 0 {
			t.Errorf("%d bytes are still held", tuner.memory.held.Load())
		}
	})
}

func TestFilesShareTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := File{Size: 1000, RangeBytes: 10, Fetch: func(context.Context, int64, []byte, func(int)) error { return nil }}
		shared := &Memory{Bytes: 80}
		f.Caller.Memory = shared
		var files []io.Reader
		for range 8 {
			r := Open(t.Context(), NewTuner(Limits{Least: 4, Most: 8, Total: 8}), f, 0)
			defer r.Close()
			files = append(files, r)
		}
		for _, r := range files {
			if _, err := io.CopyN(io.Discard, r, 500); err != nil {
				t.Fatal(err)
			}
		}
		if synctest.Wait(); shared.held.Load() != 80 {
			t.Errorf("8 files hold %d bytes", shared.held.Load())
		}
	})
}

// A connection carries 160 KiB/s, and every seventh one a third of that. 16 of them would need 49 s.
func TestOneFileFromFar(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 150 * time.Millisecond
		var requests atomic.Int64
		f := File{Size: 96 << 20, RangeBytes: 4 << 20, Fetch: func(_ context.Context, _ int64, buf []byte, arrived func(int)) error {
			step := 100 * time.Millisecond
			if requests.Add(1)%7 == 0 {
				step *= 3
			}
			<-time.After(roundTrip) // virtual time
			for left := len(buf); left > 0; left -= 16 << 10 {
				<-time.After(step)
				arrived(min(left, 16<<10))
			}
			return nil
		}}
		tuner, began := NewTuner(Limits{Least: 2, Most: 32, Total: 32, Far: FarStreams}), time.Now()
		tuner.Distance.Note(roundTrip)
		r := Open(t.Context(), tuner, f, 0)
		defer r.Close()
		if n, err := io.Copy(io.Discard, r); n != f.Size || err != nil || time.Since(began) > 40*time.Second {
			t.Errorf("%d bytes in %v: %v", n, time.Since(began), err)
		}
	})
}

func TestFarStreamsEnd(t *testing.T) {
	far := func() *Tuner {
		tuner := NewTuner(Limits{Least: 2, Most: 32, Total: 32, Far: FarStreams})
		tuner.Distance.Note(time.Second)
		tuner.CountRunning(tuner.PerBlob(), time.Now())
		return tuner
	}
	near, throttled := far(), far()
	near.Distance.Note(time.Millisecond)
	near.Distance.Note(time.Second)
	for range 10 {
		throttled.Throttle(time.Now())
	}
	if far().PerBlob() != 16 || near.PerBlob() != 2 || throttled.PerBlob() != 6 {
		t.Errorf("%d streams, %d after a quick answer, and %d after ten refusals", far().PerBlob(), near.PerBlob(), throttled.PerBlob())
	}
}

// The link was busy with something else until the first trial, which seems to pay.
func TestUploadTunerTakesBackAFalseGain(t *testing.T) {
	p := simulateUpstream(32)
	p.Tuner = NewUploadTuner(Limits{Least: 1, Most: 32, Total: 32}, 0, 0).Tuner
	p.run(5*time.Second, 1e9, 5e6)
	if p.run(4*time.Second, 1e9, 10e6); p.PerBlob() == 1 {
		t.Fatal("the trial has not paid")
	}
	if p.run(time.Hour, 1e9, 10e6); p.PerBlob() != 1 {
		t.Errorf("%d streams", p.PerBlob())
	}
}

package modelhub

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// The file is one range, which the storage refuses twice. Only the second refusal counts as one too many.
func TestOpenReadsForItsCaller(t *testing.T) {
	b := newBed(t, 3)
	b.Commit(name, map[string][]byte{"weights.bin": noise(1, 900)})
	var arrived, refusals, pauses atomic.Int64
	s := b.open(t, "Hugging Face", func(c *Config) { c.Paused = func(remote.Pause) { pauses.Add(1) } })
	if _, err := s.List(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
	b.set("/lfs", 2, faults.Fault{Status: http.StatusServiceUnavailable})
	file, err := s.Open(wait.Context(t), "weights.bin", 0, readahead.Caller{
		Arrived: func(n int) { arrived.Add(int64(n)) }, Throttled: func() { refusals.Add(1) },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := io.ReadAll(file); err != nil {
		t.Fatal(err)
	}
	if arrived.Load() != 900 || refusals.Load() != 1 || pauses.Load() != 2 {
		t.Errorf("%d bytes, %d refusals and %d pauses", arrived.Load(), refusals.Load(), pauses.Load())
	}
}

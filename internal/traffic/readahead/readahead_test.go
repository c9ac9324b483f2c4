package readahead

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A file of 1 GB comes from a store that sends 10 MB/s on each connection.
func TestOneFileGetsAllConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running, most atomic.Int64
		f := File{Size: 1e9, RangeBytes: 1e6, Fetch: func(_ context.Context, _ int64, buf []byte, arrived func(int)) error {
			most.Store(max(most.Load(), running.Add(1)))
			defer running.Add(-1)
			for range 10 {
				time.Sleep(10 * time.Millisecond) // virtual time
				arrived(len(buf) / 10)
			}
			return nil
		}}
		began := time.Now()
		r := Open(t.Context(), NewTuner(Limits{Least: 2, Most: 16, Total: 16}), f, 0)
		defer r.Close()
		n, err := io.Copy(io.Discard, r)
		if took := time.Since(began); n != f.Size || err != nil || most.Load() != 16 || took > 8*time.Second {
			t.Errorf("%d bytes in %v over at most %d connections: %v", n, took, most.Load(), err)
		}
	})
}

func TestBytesArriveInOrderUntilAnError(t *testing.T) {
	broken := errors.New("connection reset")
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 1))
		content := make([]byte, 1+random.IntN(5000))
		_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(content)
		from, breaksAt := random.IntN(len(content)+1), random.IntN(2*len(content))
		f := File{Size: int64(len(content)), RangeBytes: 1 + random.IntN(700), Fetch: func(_ context.Context, off int64, buf []byte, _ func(int)) error {
			if int(off) <= breaksAt && breaksAt < int(off)+len(buf) {
				return broken
			}
			copy(buf, content[off:])
			return nil
		}}
		r := Open(t.Context(), NewTuner(Limits{Least: 3, Most: 3}), f, int64(from))
		got, err := io.ReadAll(r)
		r.Close()
		breaks := from <= breaksAt && breaksAt < len(content)
		if !bytes.HasPrefix(content[from:], got) || errors.Is(err, broken) != breaks || !breaks && len(got) != len(content)-from {
			t.Fatalf("seed %d: %d bytes from %d of %d, or wrong ones: %v", seed, len(got), from, len(content), err)
		}
	}
}

package store_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
)

// BenchmarkWriters writes one file in blocks of 256 KiB, as the swarm does. TMPDIR chooses the file system.
func BenchmarkWriters(b *testing.B) {
	l := storetest.NewLayer(b, 1, map[string]int64{"weights": 64 << 20})
	for _, writers := range []int{1, 4} {
		b.Run(fmt.Sprint(writers), func(b *testing.B) {
			s, err := store.Open(b.Context(), store.Config{Dir: b.TempDir(), DigestsOnDemand: true})
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			b.SetBytes(l.Size)
			b.ReportAllocs()
			var cpu time.Duration
			for b.Loop() {
				blob, err := s.CreateBlob(b.Context(), spec(l))
				if err != nil {
					b.Fatal(err)
				}
				before := cpuTime(b)
				err = writeAtOnce(blob, l, writers)
				cpu += cpuTime(b) - before
				if err := errors.Join(err, blob.Close(), s.RemoveBlob(blob.Key())); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(cpu.Seconds()/float64(b.N)/float64(l.Size)*(1<<30), "cpu-s/GiB")
		})
	}
}

func writeAtOnce(blob *store.Blob, l storetest.Layer, writers int) error {
	var group errgroup.Group
	var taken atomic.Int64
	for range writers {
		group.Go(func() error {
			for i := int(taken.Add(1)) - 1; i < blob.NumPieces(); i = int(taken.Add(1)) - 1 {
				off, content := l.Piece(i)
				for block := range slices.Chunk(content, 256<<10) {
					if _, err := blob.WriteAt(block, off); err != nil {
						return err
					}
					off += int64(len(block))
				}
				if err := blob.MarkPiece(i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

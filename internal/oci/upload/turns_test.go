package upload

import (
	"context"
	"errors"
	"io"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// limitedTarget takes bytes at a rate for all requests together, and at another one for each.
type limitedTarget struct {
	Target
	link          *rate.Limiter
	perConnection float64
}

func (limitedTarget) OpenUpload(context.Context) (registry.Upload, error) {
	return registry.Upload{Location: "here"}, nil
}

func (limitedTarget) CommitUpload(context.Context, string, digest.Digest, int64) error { return nil }

func (limitedTarget) Attempts(ctx context.Context) iter.Seq[*retry.Attempt] {
	return retry.Policy{Tries: 1}.Attempts(ctx)
}

func (l limitedTarget) SendPart(ctx context.Context, location string, p registry.Part) (registry.Upload, error) {
	own, buf := rate.NewLimiter(rate.Limit(l.perConnection), Block/4), make([]byte, Block/4)
	for {
		n, err := p.Body.Read(buf)
		if errors.Is(err, io.EOF) {
			return registry.Upload{Location: location}, nil
		}
		for _, limit := range []*rate.Limiter{own, l.link} {
			if err == nil {
				err = limit.WaitN(ctx, n)
			}
		}
		if err != nil {
			return registry.Upload{}, err
		}
	}
}

// zeros is a Stream that neither writes nor hashes.
type zeros struct{ left int64 }

func (z *zeros) Fill(_ context.Context, buf []byte) (int, error) {
	n := min(int64(len(buf)), z.left)
	z.left -= n
	return int(n), nil
}
func (*zeros) Mark() (*Mark, error)           { return nil, nil }
func (*zeros) Finish() (digest.Digest, error) { return digest.FromString(""), nil }
func (*zeros) Close()                         {}

const shardSize = 1000 * mib

func openZeros(context.Context, readahead.Caller) (Stream, error) { return &zeros{shardSize}, nil }

// sendShards returns after how many virtual seconds each of four shards was complete.
func sendShards(t *testing.T, target limitedTarget, open OpenFunc) (seconds []float64) {
	u, began := New(target, slog.New(slog.DiscardHandler)), time.Now()
	u.Turns = NewTurns(NewBudget(32), 0, true)
	var mu sync.Mutex
	var group errgroup.Group
	for i := range 4 {
		leave, err := u.Turns.Enter(t.Context(), 4-i)
		if err != nil {
			t.Fatal(err)
		}
		group.Go(func() error {
			defer leave()
			_, err := u.Send(t.Context(), Blob{Size: shardSize, Open: open})
			mu.Lock()
			defer mu.Unlock()
			seconds = append(seconds, time.Since(began).Seconds())
			return err
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	slices.Sort(seconds)
	t.Logf("%.1f", seconds)
	return seconds
}

// The link needs 40 s for a shard. Side by side, the first one would take 160 s.
func TestTurnsOnAFullLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seconds := sendShards(t, limitedTarget{link: rate.NewLimiter(25*mib, Block), perConnection: 1000 * mib}, openZeros)
		for i, s := range seconds {
			if s > float64(i+1)*40+8 || s > 161 {
				t.Errorf("shard %d is complete after %.0f s", i, s)
			}
		}
	})
}

// A connection needs 100 s for a shard. One after another, the last one would take 400 s.
func TestTurnsWithALimitForEachConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seconds := sendShards(t, limitedTarget{link: rate.NewLimiter(1000*mib, Block), perConnection: 10 * mib}, openZeros)
		if seconds[3] > 115 {
			t.Errorf("the last shard is complete after %.0f s", seconds[3])
		}
	})
}

// rangedZeros is a Stream whose bytes come in ranges, four at a time, as from a model hub.
type rangedZeros struct {
	zeros
	io.ReadCloser
}

func (z *rangedZeros) Fill(_ context.Context, buf []byte) (int, error) {
	n, err := io.ReadFull(z, buf[:min(int64(len(buf)), z.left)])
	z.left -= int64(n)
	return n, err
}
func (z *rangedZeros) Close() { z.ReadCloser.Close() }

// The source's link needs 80 s for a shard. Its ranges end together, which must not pass for the gain of a trial.
func TestTurnsWithASlowSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		link := rate.NewLimiter(12.5*mib, Block)
		file := readahead.File{Size: shardSize, RangeBytes: 4 * mib, Fetch: func(ctx context.Context, _ int64, buf []byte, arrived func(int)) error {
			for range len(buf) / Block {
				if err := link.WaitN(ctx, Block); err != nil {
					return err
				}
				arrived(Block)
			}
			return nil
		}}
		tuner := readahead.NewTuner(readahead.Limits{Least: 4, Most: 4})
		seconds := sendShards(t, limitedTarget{link: rate.NewLimiter(1000*mib, Block), perConnection: 1000 * mib}, func(ctx context.Context, caller readahead.Caller) (Stream, error) {
			file := file
			file.Caller = caller
			return &rangedZeros{zeros{shardSize}, readahead.Open(ctx, tuner, file, 0)}, nil
		})
		for i, s := range seconds {
			if s > float64(i+1)*80+15 || s > 321 {
				t.Errorf("shard %d is complete after %.0f s", i, s)
			}
		}
	})
}

// The source of the first shard is silent for an hour.
func TestTurnsPassAStalledBlob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var opened atomic.Int64
		seconds := sendShards(t, limitedTarget{link: rate.NewLimiter(25*mib, Block), perConnection: 1000 * mib}, func(ctx context.Context, caller readahead.Caller) (Stream, error) {
			if opened.Add(1) == 1 {
				<-time.After(time.Hour) // virtual time
			}
			return openZeros(ctx, caller)
		})
		if seconds[2] > 130 {
			t.Errorf("the other shards are complete after %.0f s", seconds[2])
		}
	})
}

// The link carries 16 connections, and each needs 64 s for a shard. A trial with 32 would make the first one take 85 s.
func TestTrialsHardlyDelayTheFirstShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 32 * mib
		began, first := time.Now(), new(atomic.Int64)
		target := committing{limitedTarget{link: rate.NewLimiter(8*mib, Block), perConnection: mib / 2}, func() {
			first.CompareAndSwap(0, int64(time.Since(began)))
		}}
		sendModel(t, target, NewTurns(NewBudget(32), 0, true), 32, zeroBlob(size), new(crowd))
		if took := time.Duration(first.Load()); took > 75*time.Second {
			t.Errorf("the first shard is complete after %v", took)
		}
	})
}

// committing tells of each complete blob.
type committing struct {
	limitedTarget
	committed func()
}

func (c committing) CommitUpload(context.Context, string, digest.Digest, int64) error {
	c.committed()
	return nil
}

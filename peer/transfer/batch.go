package transfer

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// batchWindow is the part of the interval for which a batch waits for further blobs: 50 ms of 5 s.
	batchWindow = 100
	// batchRetry is how long a node announces each blob separately after the tracker has refused a batch. It may be of an
	// earlier release.
	batchRetry = 10 * time.Minute
)

// batcher collects the announces of complete blobs, so that an idle node sends one request in each interval.
type batcher struct {
	cfg     Config
	contact *trackerContact
	phase   time.Time // batches are due at multiples of the interval after it. It is random, so that nodes differ

	mu        sync.Mutex
	open      *batch
	refusedAt time.Time
}

// batch is one request. The session that has opened it sends it.
type batch struct {
	blobs   []wire.CompleteBlob
	done    chan struct{} // closed when replies and err are set
	replies []*wire.AnnounceReply
	err     error
}

func newBatcher(cfg Config, contact *trackerContact) *batcher {
	return &batcher{cfg: cfg, contact: contact, phase: time.Now().Add(-rand.N(time.Hour))}
}

// isUsable reports whether the tracker takes batches, as far as the node knows.
func (b *batcher) isUsable() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.refusedAt.IsZero() || time.Since(b.refusedAt) > batchRetry
}

// untilNext returns the time until the next batch, which is at most the interval.
func (b *batcher) untilNext(interval time.Duration) time.Duration {
	return interval - time.Since(b.phase)%interval
}

// announce adds a blob to a batch, and waits for the answer. If the tracker refuses the blob or the batch, it returns
// neither a reply nor an error: the caller announces the blob separately.
func (b *batcher) announce(ctx context.Context, blob wire.CompleteBlob, interval time.Duration) (*wire.AnnounceReply, error) {
	b.mu.Lock()
	if b.open == nil || len(b.open.blobs) == wire.MaxBatch {
		b.open = &batch{done: make(chan struct{})}
	}
	mine := b.open
	i := len(mine.blobs)
	mine.blobs = append(mine.blobs, blob)
	b.mu.Unlock()
	if i == 0 {
		b.send(ctx, mine, interval/batchWindow)
	}
	select {
	case <-mine.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	switch {
	case isRefusal(mine.err):
		return nil, nil
	case mine.err != nil:
		return nil, mine.err
	}
	return mine.replies[i], nil
}

// send sends a batch after the window. If ctx ends, the batch fails, and the other sessions try again.
func (b *batcher) send(ctx context.Context, mine *batch, window time.Duration) {
	defer close(mine.done)
	select {
	case <-time.After(window):
	case <-ctx.Done():
	}
	b.mu.Lock()
	if b.open == mine {
		b.open = nil
	}
	b.mu.Unlock()
	mine.err = b.contact.call(ctx, func(ctx context.Context) (err error) {
		mine.replies, err = b.cfg.Tracker.AnnounceBatch(ctx, wire.BatchAnnounce{
			Node: b.cfg.Name, Addr: b.cfg.Swarm.Addr(), Zone: b.cfg.zone(), Rack: b.cfg.Rack, Blobs: mine.blobs,
		})
		return err
	})
	if isRefusal(mine.err) {
		b.mu.Lock()
		b.refusedAt = time.Now()
		b.mu.Unlock()
	}
}

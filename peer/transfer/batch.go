package transfer

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// batchTimeout is long, because no download waits for a batch. A restarted tracker is busy, and a
// batch that is given up costs it another connection and the whole list. The batch may also have
// to wait for a report. The client has a shorter timeout for each request.
const batchTimeout = 30 * time.Second

// batcher announces all complete blobs together, so that an idle node sends one short request in
// each interval. The first session that needs an answer sends it, and the others find theirs waiting.
type batcher struct {
	cfg     Config
	contact *trackerContact
	phase   time.Time     // batches are due at multiples of the interval after it. It is random, so that nodes differ
	sending chan struct{} // a lock for which a session can stop waiting

	mu    sync.Mutex
	blobs []*batchedBlob
}

// batchedBlob is the blob of one session.
type batchedBlob struct {
	wire.CompleteBlob
	listed bool // guarded by batcher.mu

	// batcher.sending guards the answer.
	reply *wire.AnnounceReply
	err   error
	// answeredAt is when reply and err were set. It is zero once the session has taken them.
	answeredAt time.Time
}

func newBatcher(cfg Config, contact *trackerContact) *batcher {
	phase := time.Now().Add(-rand.N(time.Hour))
	return &batcher{cfg: cfg, contact: contact, phase: phase, sending: make(chan struct{}, 1)}
}

// untilNext returns the time until the next batch, which is at most the interval.
func (b *batcher) untilNext(interval time.Duration) time.Duration {
	return interval - time.Since(b.phase)%interval
}

// setListed says whether later batches have a blob.
func (b *batcher) setListed(blob *batchedBlob, listed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case listed && !blob.listed:
		b.blobs = append(b.blobs, blob)
	case !listed && blob.listed:
		b.blobs = slices.DeleteFunc(b.blobs, func(other *batchedBlob) bool { return other == blob })
	}
	blob.listed = listed
}

// announce returns a new answer for a listed blob. If the tracker refuses the blob or the batch, it returns
// neither a reply nor an error: the caller announces the blob separately.
func (b *batcher) announce(ctx context.Context, blob *batchedBlob, interval time.Duration) (*wire.AnnounceReply, error) {
	select {
	case b.sending <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { <-b.sending }()
	if time.Since(blob.answeredAt) > interval/2 {
		b.send(ctx)
	}
	blob.answeredAt = time.Time{}
	return blob.reply, blob.err
}

// send announces all listed blobs. If ctx ends, the batch fails, and the other sessions try again.
func (b *batcher) send(ctx context.Context) {
	b.mu.Lock()
	blobs := slices.Clone(b.blobs)
	b.mu.Unlock()
	batch := wire.BatchAnnounce{Node: b.cfg.Name, Addr: b.cfg.Swarm.Addr(), Zone: b.cfg.zone(), Rack: b.cfg.Rack}
	for _, blob := range blobs {
		batch.Blobs = append(batch.Blobs, blob.CompleteBlob)
	}
	var replies []*wire.AnnounceReply
	err := b.contact.callWithin(ctx, batchTimeout, func(ctx context.Context) (err error) {
		replies, err = b.cfg.Tracker.AnnounceAll(ctx, batch)
		return err
	})
	now := time.Now()
	if isRefusal(err) {
		err = nil
	}
	for i, blob := range blobs {
		blob.reply, blob.err, blob.answeredAt = nil, err, now
		if replies != nil {
			blob.reply = replies[i]
		}
	}
}

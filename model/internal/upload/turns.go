package upload

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/readahead"
	"github.com/shoal-project/shoal/internal/retry"
)

// Blobs that share a full link all finish at the end, and nobody can use one of them earlier. Turns sends as few at
// once as keep the rate. Only trying tells a full link from a limit for each connection or hash.

const (
	// minTurn is the size up to which a blob never waits. It fits into the feed and four ranges of its source.
	minTurn = readAhead*Block + 16<<20
	// lastBytes is how much of a blob has still to arrive when the next one begins, so that the link does not pause.
	lastBytes = 2 << 20
	// stalledAfter is how long a blob may get no byte before later ones pass it.
	stalledAfter = 5 * time.Second
	// turnInterval is how often a waiting blob checks whether it may go on.
	turnInterval = 20 * time.Millisecond
)

// Turns decides which blobs are sent now. A blob pauses only between two requests.
type Turns struct {
	tuner *readahead.Tuner

	mu    sync.Mutex
	queue []*turn // the oldest first
}

// NewTurns returns Turns for at most `most` blobs at once.
func NewTurns(most int) *Turns {
	// The source needs some seconds to add its connections, and a trial would take that gain for its own.
	return &Turns{tuner: readahead.NewTuner(readahead.Limits{
		Least: 1, Most: most, Total: most, Window: time.Second, Patience: 5 * time.Second, NeverFewer: true,
	})}
}

// turn is the place of one blob. A nil turn never waits.
type turn struct {
	*Turns
	size    int64
	sending bool         // it counts as a running range of the tuner
	alive   atomic.Int64 // when it last got bytes or waited, in Unix nanoseconds
}

// join returns the turn of a new blob. t may be nil.
func (t *Turns) join(size int64) *turn {
	if t == nil || size <= minTurn {
		return nil
	}
	own := &turn{Turns: t, size: size}
	own.alive.Store(time.Now().UnixNano())
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue = append(t.queue, own)
	return own
}

// wait returns when the blob may send its next request.
func (t *turn) wait(ctx context.Context) error {
	if t == nil {
		return nil
	}
	t.setSending(false)
	for t.place() >= t.tuner.PerBlob() {
		t.alive.Store(time.Now().UnixNano())
		if err := retry.Sleep(ctx, turnInterval); err != nil {
			return err
		}
	}
	t.setSending(true)
	return nil
}

// shorten returns the length of the next chunk. A blob that is sent only for a trial should be able to pause soon.
func (t *turn) shorten(length int64) int64 {
	if t != nil && t.place() > 0 && t.tuner.IsTrying() {
		return fitParts(length / int64(chunkTime/time.Second))
	}
	return length
}

// place returns how many blobs are before this one and have not stalled. It is 0 if the blob has left the queue.
func (t *turn) place() (before int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, other := range t.queue[:max(slices.Index(t.queue, t), 0)] {
		if time.Since(time.Unix(0, other.alive.Load())) < stalledAfter {
			before++
		}
	}
	return before
}

func (t *turn) setSending(sending bool) {
	switch {
	case sending && !t.sending:
		t.tuner.CountRunning(1, time.Now())
	case t.sending && !sending:
		t.tuner.CountRunning(-1, time.Now())
	}
	t.sending = sending
}

// measure follows the reading of a blob from an offset on. It returns the context for the stream, and a function for
// the bytes of each block. These count only if the stream reports no arrivals, which are far more even.
func (t *turn) measure(ctx context.Context, offset int64) (_ context.Context, filled func(n int)) {
	if t == nil {
		return ctx, func(int) {}
	}
	var arrived, read atomic.Int64
	count := func(sum *atomic.Int64, n int) {
		t.alive.Store(time.Now().UnixNano())
		t.tuner.CountBytes(int64(n), time.Now())
		if t.size-offset-sum.Add(int64(n)) <= lastBytes {
			t.leaveQueue()
		}
	}
	return readahead.WithArrivals(ctx, func(n int) { count(&arrived, n) }), func(n int) {
		if arrived.Load() == 0 {
			count(&read, n)
		}
	}
}

func (t *turn) leaveQueue() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue = slices.DeleteFunc(t.queue, func(other *turn) bool { return other == t })
}

func (t *turn) end() {
	if t != nil {
		t.leaveQueue()
		t.setSending(false)
	}
}

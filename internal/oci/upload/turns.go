package upload

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Blobs that share a full link all finish at the end, and nobody can use one of them earlier. Turns sends as few at
// once as keep the rate. Only trying tells a full link from a limit for each connection or hash.

const (
	// Usual is how many blobs a transfer works on before it has tried more.
	Usual = 4
	// minTurn is the size up to which a blob does not wait for others. It fits into the feed and four ranges of its source.
	minTurn = readAhead*Block + 16<<20
	// lastBytes is how much of a blob is left when the next one begins, so that the link does not pause.
	lastBytes = 2 << 20
	// stalledAfter is how long a blob may move no byte before later ones pass it.
	stalledAfter = 5 * time.Second
	// turnInterval is how often a waiting blob checks whether it may go on.
	turnInterval = 20 * time.Millisecond
)

// Turns decides which blobs of a transfer are sent now. A blob pauses only between two requests.
type Turns struct {
	tuner   readahead.UploadTuner
	share   share
	usual   int
	inOrder bool

	mu    sync.Mutex
	queue []*turn // the oldest first
	gauge gauge
}

// NewTurns returns Turns that send as many blobs as make the transfer faster, within a budget. With
// inOrder, they begin with one large blob at a time. If fixed is positive, it replaces the budget's
// number, and without inOrder the trials, too.
func NewTurns(budget *Budget, fixed int, inOrder bool) *Turns {
	limits := readahead.Limits{Least: 1}
	t := &Turns{usual: Usual, inOrder: inOrder}
	if fixed > 0 {
		budget, t.usual = budget.fixedTo(fixed), fixed
		if !inOrder {
			limits.Least = fixed
		}
	}
	limits.Most, limits.Total = budget.most, budget.most
	t.tuner, t.share = readahead.NewUploadTuner(limits, 3*Block, firstChunk), share{budget: budget, ended: make(chan struct{}, 1)}
	return t
}

// Enter waits until the work on a further blob may begin. waiting is how many have not begun,
// including this one. The work ends with leave.
func (t *Turns) Enter(ctx context.Context, waiting int) (leave func(), err error) {
	if err := t.share.enter(ctx, t.wanted, waiting); err != nil {
		return nil, err
	}
	return t.share.leave, nil
}

// Caller returns what the work on a blob reads its source with: the memory of the budget, and
// Throttle. t may be nil.
func (t *Turns) Caller() readahead.Caller {
	if t == nil {
		return readahead.Caller{}
	}
	return readahead.Caller{Memory: t.share.budget.ranges, Throttled: t.Throttle}
}

// Throttle records that the source or the registry has refused a request as one too many.
func (t *Turns) Throttle() { t.tuner.ThrottleNow() }

// wanted returns on how many blobs the transfer should work. Those that only send their buffers leave
// the source to further ones.
func (t *Turns) wanted() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	sending := t.tuner.PerBlob()
	if t.tuner.IsThrottled() {
		return sending
	}
	ahead := t.countIf(func(b *turn) bool { return t.inOrder && b.sending && b.isLarge() && !b.needsSource() })
	return max(sending+ahead, t.usual)
}

// NoteDistance records the time of the quickest answer of the registry.
func (t *Turns) NoteDistance(d time.Duration) { t.tuner.Distance.Note(d) }

// turn is the place of one blob. A nil turn never waits.
type turn struct {
	*Turns
	size    int64
	arrived atomic.Int64 // the offset up to which the source has sent, if its ranges had no gaps

	// Turns.mu guards these.
	sending bool // it counts as a running range of the tuner
	at      ends
	alive   time.Time // when it last moved bytes or waited
}

func (t *turn) isLarge() bool       { return t.size > minTurn }
func (t *turn) needsSource() bool   { return t.isLarge() && t.size-t.at.arrived > lastBytes }
func (t *turn) needsRegistry() bool { return t.isLarge() && t.size-t.at.delivered > lastBytes }

// join returns the turn of a new blob. t may be nil.
func (t *Turns) join(size int64) *turn {
	if t == nil {
		return nil
	}
	own := &turn{Turns: t, size: size, alive: time.Now()}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue = append(t.queue, own)
	t.informTuner()
	return own
}

// informTuner says how many blobs are sent without a trial, and how many there are for one.
func (t *Turns) informTuner() {
	usual := t.usual
	if t.inOrder && slices.ContainsFunc(t.queue, (*turn).isLarge) {
		usual = 1
	}
	t.tuner.Expect(usual, t.share.possible())
}

// waitToRead returns when the blob may open its source. Those before it may still be sending their buffers.
func (t *turn) waitToRead(ctx context.Context) error { return t.waitUntil(ctx, t.mayRead) }

// waitToSend returns when the blob may send its next request.
func (t *turn) waitToSend(ctx context.Context) error { return t.waitUntil(ctx, t.tryToSend) }

func (t *turn) waitUntil(ctx context.Context, may func() bool) error {
	for t != nil && !may() {
		if err := retry.Sleep(ctx, turnInterval); err != nil {
			return streamError{err}
		}
	}
	return nil
}

func (t *turn) mayRead() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.alive = time.Now()
	return t.place((*turn).needsSource) < t.tuner.PerBlob()
}

func (t *turn) tryToSend() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.alive = time.Now()
	t.setSending(false)
	most := t.tuner.PerBlob()
	if t.tuner.IsThrottled() && t.countIf(func(b *turn) bool { return b.sending }) >= most {
		return false
	}
	t.setSending(t.place((*turn).needsRegistry) < most)
	return t.sending
}

func (t *Turns) countIf(is func(*turn) bool) (n int) {
	for _, other := range t.queue {
		if is(other) {
			n++
		}
	}
	return n
}

// shorten returns the length of the next chunk. A blob that is sent only for a trial should be able to pause soon.
func (t *turn) shorten(length int64) int64 {
	if t == nil {
		return length
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.tuner.IsOnTrial(t.place((*turn).needsRegistry)) {
		return fitParts(length / int64(chunkTime/time.Second))
	}
	return length
}

// place returns how many blobs before this one need the same link, and have not stalled.
func (t *turn) place(needs func(*turn) bool) (before int) {
	if !needs(t) {
		return 0
	}
	for _, other := range t.queue[:slices.Index(t.queue, t)] {
		if needs(other) && time.Since(other.alive) < stalledAfter {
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

// pause ends an attempt.
func (t *turn) pause() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setSending(false)
}

func (t *turn) end() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue = slices.DeleteFunc(t.queue, func(other *turn) bool { return other == t })
}

package relay

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/transfer/pace"
)

// A draft and the packing of its model read the same source over the same link. Pods wait only for the draft.

const (
	// While drafts are being sent, the packings of their models read one byte for each shareDivisor bytes of
	// drafts, and at least leastRate bytes per second. So they never stand still.
	shareDivisor = 50
	leastRate    = 64 << 10
	// busyFor is how long drafts count as being sent after their last byte. A mirror pauses between segments.
	busyFor = 3 * time.Second
	// shareInterval is how often a packing checks whether it may go on.
	shareInterval = 50 * time.Millisecond
)

// share lets a packing request bytes in advance, and then wait until it has earned them.
//
// The oldest open file gets all of them, in order. If many files took turns, each of their uploads
// would pause until the registry ended it.
type share struct {
	mu        sync.Mutex
	busyUntil time.Time
	debt      float64   // bytes
	settled   time.Time // when debt was last lowered
	sent      int64     // by drafts since then
	waiting   []*pace.Part
}

func (s *share) noteSent(n int, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent += int64(n)
	s.busyUntil = now.Add(busyFor)
}

// join adds a part to those that wait.
func (s *share) join(p *pace.Part) (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting = append(s.waiting, p)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.waiting = slices.DeleteFunc(s.waiting, func(other *pace.Part) bool { return other == p })
	}
}

// take reports whether a packing may request a part now.
func (s *share) take(p *pace.Part, now time.Time) bool {
	isEarlier := func(other *pace.Part) bool {
		return cmp.Or(other.Opened.Compare(p.Opened), cmp.Compare(other.Offset, p.Offset)) < 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	earned := max(float64(s.sent)/shareDivisor, leastRate*now.Sub(s.settled).Seconds())
	s.debt, s.settled, s.sent = max(s.debt-earned, 0), now, 0
	switch {
	case !now.Before(s.busyUntil):
		s.debt = 0
	case s.debt > 0 || slices.ContainsFunc(s.waiting, isEarlier):
		return false
	default:
		s.debt = float64(p.Bytes)
	}
	return true
}

// AwaitShare is the pace.Gate of a packing whose model has a draft.
func (r *Relay) AwaitShare(ctx context.Context, p pace.Part) error {
	defer r.share.join(&p)()
	for !r.share.take(&p, time.Now()) {
		if err := retry.Sleep(ctx, shareInterval); err != nil {
			return err
		}
	}
	return nil
}

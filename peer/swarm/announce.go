package swarm

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/retry"
)

// pieceList collects pieces for another goroutine.
type pieceList struct {
	added  chan struct{}
	mu     sync.Mutex
	pieces []int
}

func (l *pieceList) add(i int) {
	l.mu.Lock()
	l.pieces = append(l.pieces, i)
	l.mu.Unlock()
}

func (l *pieceList) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.pieces)
}

func (l *pieceList) take() (pieces []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	pieces, l.pieces = l.pieces, nil
	return pieces
}

// unannounced are the pieces that ranges have brought, and of which the library has not heard. They stay here while the
// library has no peer.
type unannounced struct {
	pieceList
	hasAudience atomic.Bool
}

func (u *unannounced) add(i int) {
	u.pieceList.add(i)
	if u.hasAudience.Load() {
		concurrent.Wake(u.added)
	}
}

func (u *unannounced) setAudience(has bool) {
	u.hasAudience.Store(has)
	if has && u.count() > 0 {
		concurrent.Wake(u.added)
	}
}

// A fast node collects pieces for announceInterval before it announces them, and up to announceRounds times as long while
// it has fewer than announceBytes. The library's peers then get many in one write, and request longer runs. Each write
// costs both ends more time in the library's lock than the pieces in it.
const (
	announceInterval = 25 * time.Millisecond
	announceRounds   = 3
	announceBytes    = 4 << 20
)

// announcePieces tells the library, and so its peers, about the pieces that ranges have brought. No range waits for the
// library's lock.
func (s *Session) announcePieces(ctx context.Context) error {
	for done := s.Done(); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.unannounced.added:
		case <-done: // later peers get one message for all pieces
			done = nil
		}
		for round := 0; round < announceRounds && s.budget.IsFast(time.Now()); round++ {
			if err := retry.Sleep(ctx, announceInterval); err != nil {
				return err
			}
			if int64(s.unannounced.count())*s.pieceLength >= announceBytes || s.verifier.isComplete() {
				break
			}
		}
		s.announceNow()
	}
}

func (s *Session) announceNow() {
	for _, i := range s.unannounced.take() {
		s.bt.Piece(i).UpdateCompletion()
	}
}

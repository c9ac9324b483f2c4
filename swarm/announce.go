package swarm

import (
	"context"
	"sync"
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
	concurrent.Wake(l.added)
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

// A fast node collects pieces for announceInterval before it announces them, and up to announceRounds times as long while
// it has fewer than announceBytes. Its peers then get many in one write, and request longer runs. Each write costs both
// ends more time in the library's lock than the pieces in it.
const (
	announceInterval = 25 * time.Millisecond
	announceRounds   = 3
	announceBytes    = 4 << 20
)

// announcePieces tells the library, and so the peers, about the pieces that ranges have brought. No range waits for the
// library's lock.
func (s *Session) announcePieces(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.unannounced.added:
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

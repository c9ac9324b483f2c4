package upload

import (
	"context"
	"io/fs"
	"math"
	"sync"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/memorylimit"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Besides its feed, each blob has room for one range of its source. Fewer blobs share that room.
const rangeBytes, leastRanges = 4 << 20, 32

// Budget limits how many blobs several transfers work on together, and so their memory.
type Budget struct {
	most   int
	ranges *readahead.Memory

	mu     sync.Mutex
	shares map[*share]bool // of the transfers that work on blobs
}

// NewBudget returns a budget for `most` blobs. Beyond that, each transfer may always have one.
func NewBudget(most int) *Budget {
	return &Budget{most: most, ranges: &readahead.Memory{Bytes: max(most, leastRanges) * rangeBytes}, shares: map[*share]bool{}}
}

// fixedTo returns the budget of a transfer with a fixed number of blobs, which waits for no other
// transfer. Its ranges stay in the memory of b, if that is large enough.
func (b *Budget) fixedTo(blobs int) *Budget {
	own := NewBudget(blobs)
	if own.ranges.Bytes <= b.ranges.Bytes {
		own.ranges = b.ranges
	}
	return own
}

// A process needs processBytes, and blobBytes for each blob of its budget, with garbage and socket.
// The chart's requests follow these.
const processBytes, blobBytes = 256 << 20, 24 << 20

// MostInMemory returns how many blobs fit the memory limit of a container, whose own cgroup is the
// root of cgroups.
func MostInMemory(cgroups fs.FS) int {
	return int(min(max((memorylimit.Of(cgroups)-processBytes)/blobBytes, Usual), math.MaxInt32))
}

// share is the part of one transfer. Budget.mu guards its numbers of blobs.
type share struct {
	budget  *Budget
	running int
	waiting int
	wanted  int // at once
	ended   chan struct{}
}

// enter waits until a further blob may begin. wanted returns how many should run at once, and
// waiting is how many have not begun, including this one. One goroutine at a time calls it.
func (s *share) enter(ctx context.Context, wanted func() int, waiting int) error {
	for ctx.Err() == nil {
		if s.tryEnter(wanted(), waiting) {
			return nil
		}
		concurrent.Sleep(ctx, turnInterval, s.ended)
	}
	return ctx.Err()
}

func (s *share) tryEnter(wanted, waiting int) bool {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	s.wanted, s.waiting = wanted, waiting
	if s.running >= min(wanted, s.room()) {
		return false
	}
	s.budget.shares[s] = true
	s.running, s.waiting = s.running+1, 0 // until the next blob asks
	return true
}

func (s *share) leave() {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	if s.running--; s.running == 0 {
		delete(s.budget.shares, s)
	}
	concurrent.Wake(s.ended)
}

// room returns how many blobs the transfer may have now. Each other one keeps what it has, and can
// claim up to an equal part: as much as it needs for a trial with twice its blobs.
func (s *share) room() int {
	left := s.budget.most
	for other := range s.budget.shares {
		if other != s {
			claim := min(other.running+other.waiting, 2*other.wanted, s.budget.most/len(s.budget.shares))
			left -= max(other.running, claim)
		}
	}
	return max(left, 1)
}

// possible returns how many blobs could run now.
func (s *share) possible() int {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	return min(s.running+s.waiting, s.room())
}

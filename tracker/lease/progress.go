package lease

import (
	"slices"
	"time"
)

// fetchTimes calculates the median of the last 63 fetch times.
type fetchTimes struct {
	last   [63]time.Duration // a ring buffer
	count  int
	median time.Duration
	stale  bool // median has to be calculated again
}

func (f *fetchTimes) add(d time.Duration) {
	f.last[f.count%len(f.last)] = d
	f.count++
	f.stale = true
}

// get returns the median, or 0 before the first fetch.
func (f *fetchTimes) get() time.Duration {
	if f.stale {
		sorted := slices.Clone(f.last[:min(f.count, len(f.last))])
		slices.Sort(sorted)
		f.median = sorted[len(sorted)/2]
		f.stale = false
	}
	return f.median
}

// completion is a lease that ended because its node got the piece.
type completion struct {
	piece    int
	number   uint64 // of the lease
	at       time.Time
	imported bool
}

// replaces reports whether c makes other unnecessary in a frontier.
func (c completion) replaces(other completion) bool {
	return c.piece >= other.piece && c.number >= other.number
}

// frontier shows how far the mirror has got. A lease is overtaken if a lease with a higher piece and a higher number has
// completed.
//
// A completion is dropped if another one has both a higher piece and a higher number: it overtakes nothing that the other
// one does not overtake. Pieces are leased in order, so usually only one or two completions are left. They are sorted by
// piece.
type frontier []completion

func (f *frontier) add(c completion) {
	if slices.ContainsFunc(*f, func(old completion) bool { return old.replaces(c) }) {
		return
	}
	*f = append(slices.DeleteFunc(*f, c.replaces), c)
	slices.SortFunc(*f, func(a, b completion) int { return a.piece - b.piece })
}

// overtakes reports whether a later lease of a higher piece has completed.
func (f frontier) overtakes(piece int, number uint64) bool {
	for _, c := range f {
		if c.piece > piece && c.number > number {
			return true
		}
	}
	return false
}

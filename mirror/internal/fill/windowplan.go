package fill

import (
	"cmp"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/model"
)

const (
	// patience is how long readers wait for a slower one, or for a node that has not asked for its leased piece. It
	// applies to all their waits within half a window, so with a window of 1 GiB, nobody holds the others below
	// 50 MB/s. A node gives up a request after 30 s.
	patience = 10 * time.Second
	// gatherTime is how long a reader far ahead of the window waits for the readers of the bytes before it. Requests for
	// consecutive leases arrive in any order.
	gatherTime = 2 * time.Second
	// gapPieces is how many pieces that nobody has asked for the window reads to reach a reader.
	gapPieces = 8
	// repeatPieces is how many single pieces are forwarded before the window is used for a blob that nodes have just
	// read. Nodes that are finishing ask for scattered pieces again, and the window would also read the bytes between
	// and after them.
	repeatPieces = 64
)

// windowPlan decides which bytes of a blob a window holds. It does no I/O and has no clock; window.mu guards it.
// Offsets and lengths are in bytes.
//
//	        base               head        next              demand
//	  gone   │ in the buffer    │ arriving  │ readers wait    │
//	─────────┴──────────────────┴───────────┴─────────────────┴──────>
//	         └──────── at most capacity ────┘
//
// The tracker leases the pieces of a blob in ascending order, and each of them once. So the window moves forward, and
// a byte may be overwritten when it was delivered, and no reader is still before it.
type windowPlan struct {
	size     int64
	capacity int64
	step     int64 // ranges end at its multiples, so that they do not get short
	piece    int64 // length of the pieces that nodes ask for
	repeated bool  // see repeatPieces
	isShort  bool  // the window holds fewer segments than a node asks for at once

	base, head, next int64
	running          []*span
	demand           int64 // the end of what readers have asked for
	moving           bool  // running ranges have to end, then the window begins again at base
	moves            int   // how often the window has moved

	readers    []*windowReader // sorted by their first offsets
	delivered  extents
	sent       int64 // bytes delivered since the last move
	givenUp    int64 // bytes before it may be overwritten even if they were not delivered
	distrusted int64 // bytes before it are not sent from the buffer
	strayed    int64 // offset of the last reader that was too far ahead; 0 if there was none

	// While hashing is true, the window skips no byte, and overwrites none before it was hashed.
	hashing bool
	hashed  int64

	unused      time.Duration // since a reader last got or awaited bytes of the window
	blocked     time.Duration // that readers have waited for others since next was periodStart
	periodStart int64
	patience    time.Duration // halves whenever it runs out, because a blob may have many gaps that nobody reads
}

// windowReader is a request for the bytes from at to end.
type windowReader struct {
	waiter       // its off is the first offset
	at     int64 // the next byte
	inside bool
	waited time.Duration
}

// placement says where a reader gets its next byte.
type placement int

const (
	undecided placement = iota
	inWindow            // now, or when it has arrived
	outside             // from upstream, by a request of its own
)

func newWindowPlan(size, capacity, rangeSize int64) *windowPlan {
	return &windowPlan{
		size: size, capacity: capacity, step: max(1, min(rangeSize, capacity/8)), piece: model.PieceLength(size),
		patience: patience,
	}
}

func (p *windowPlan) addReader(r *windowReader) {
	i, _ := slices.BinarySearchFunc(p.readers, r.off, func(other *windowReader, off int64) int { return cmp.Compare(other.off, off) })
	p.readers = slices.Insert(p.readers, i, r)
}

func (p *windowPlan) removeReader(r *windowReader) {
	p.readers = slices.DeleteFunc(p.readers, func(other *windowReader) bool { return other == r })
}

// place decides where r gets its next byte. The window moves to a reader only if no other one uses it.
func (p *windowPlan) place(r *windowReader) placement {
	switch {
	case p.moving:
		return undecided
	case p.repeated && p.demand == 0 && !p.hashing && r.end-r.off <= p.piece && p.sent < repeatPieces*p.piece:
		return outside
	case r.at < p.base:
		if p.hashing || p.unused < patience {
			return outside
		}
		p.moveTo(r.at)
		return undecided
	case r.at < p.distrusted:
		return outside
	case p.admit(r):
		return inWindow
	}
	for _, other := range p.readers { // those before r may close the gap
		if !other.inside {
			p.admit(other)
		}
	}
	switch {
	case r.inside:
		return inWindow
	case p.unused >= gatherTime, p.demand == 0 && !p.hashing:
		p.advanceTo(p.firstReaderFrom(p.next))
		return undecided
	case r.waited >= gatherTime, p.strayed > 0 && max(r.at-p.strayed, p.strayed-r.at) <= gapPieces*p.piece:
		p.strayed = r.at
		return outside
	}
	return undecided
}

// admit makes the window fetch the bytes of r if they are near, and reports whether they are. A reader asks for at
// most half a window at a time, so that the other half keeps bytes for readers that come a moment later.
func (p *windowPlan) admit(r *windowReader) bool {
	r.inside = r.at >= p.base && r.at <= max(p.demand, p.next)+gapPieces*p.piece
	if r.inside {
		p.demand = max(p.demand, min(r.end, r.at+(p.capacity+1)/2))
		p.unused = 0
	}
	return r.inside
}

// firstReaderFrom returns the lowest offset from off on at which there is a reader, or the blob's size.
func (p *windowPlan) firstReaderFrom(off int64) int64 {
	first := p.size
	for _, r := range p.readers {
		if r.at >= off {
			first = min(first, r.at)
		}
	}
	return first
}

// advanceTo brings the window forward to off. If the sha256 is needed, it reads the bytes on the way.
func (p *windowPlan) advanceTo(off int64) {
	for _, r := range p.readers {
		r.waited = 0
	}
	if !p.hashing {
		p.moveTo(off)
		return
	}
	p.givenUp, p.demand, p.unused = off, max(p.demand, off), 0
}

// moveTo empties the window, and makes it begin at off after endMove.
func (p *windowPlan) moveTo(off int64) {
	p.moving = true
	p.moves++
	p.base, p.head, p.next, p.demand, p.periodStart = off, off, off, off, off
	p.delivered, p.sent, p.givenUp, p.distrusted, p.unused = nil, 0, 0, 0, 0
	for _, r := range p.readers {
		r.inside = false
	}
}

// endMove is called when no range runs any more.
func (p *windowPlan) endMove() { p.moving, p.running = false, nil }

// beginHash makes the window begin at off, where the sha256 continues. Nodes may have any of the bytes before `described`
// from an earlier window, so this one reads them at once, and does not wait until they are delivered.
func (p *windowPlan) beginHash(off, described int64) {
	p.moveTo(off)
	p.hashing = true
	if described > off {
		p.advanceTo(described)
	}
}

// finishHash is called for a client that waits for the sha256. If no reader takes the window to the blob's end, the
// window goes there by itself. finishHash reports whether it has changed the plan.
func (p *windowPlan) finishHash() bool {
	if p.hashing && p.givenUp == p.size || p.demand > p.base && p.unused < patience {
		return false
	}
	if p.hashed < p.base || p.hashed > p.next {
		p.moveTo(p.hashed)
	}
	p.hashing = true
	p.advanceTo(p.size)
	return true
}

// isAwaited reports whether a reader waits for bytes that the window will fetch. A client that hangs is not such a reader.
func (p *windowPlan) isAwaited() bool {
	return slices.ContainsFunc(p.readers, func(r *windowReader) bool { return r.inside && r.at >= p.head && r.at < r.end })
}

// wantedUntil returns how far the window should fetch. It reads ahead by as much as it has delivered, up to a quarter of
// its capacity. So a request for a single piece costs little more than that piece.
func (p *windowPlan) wantedUntil() int64 {
	if p.demand <= p.base {
		return p.next
	}
	end := p.demand + min(p.sent, p.capacity/4)
	return min(p.size, (end+p.step-1)/p.step*p.step)
}

// neededFrom returns the first byte that a reader may still need.
func (p *windowPlan) neededFrom() int64 {
	from := max(p.base, p.givenUp)
	return min(p.delivered.firstMissing(from), p.firstReaderFrom(from))
}

// roomUntil returns how far the window can fetch if it keeps the bytes from off on.
func (p *windowPlan) roomUntil(off int64) int64 {
	if end := off + p.capacity; end < p.size {
		return end / p.step * p.step
	}
	return p.size
}

// fetchable returns how many bytes at next can be fetched now.
func (p *windowPlan) fetchable() int64 {
	if p.moving {
		return 0
	}
	keep := min(p.neededFrom(), p.head)
	if p.hashing {
		keep = min(keep, p.hashed)
	}
	return max(0, min(p.wantedUntil(), p.roomUntil(keep))-p.next)
}

// claim makes room in the buffer for the n bytes at next.
func (p *windowPlan) claim(n int64) {
	p.next += n
	p.base = max(p.base, p.next-p.capacity)
}

// advance records that n more bytes of s are in the buffer.
func (p *windowPlan) advance(s *span, n int64) {
	if s.at += n; s.at == s.end {
		p.running = slices.DeleteFunc(p.running, func(other *span) bool { return other == s })
	}
	if p.moving {
		return
	}
	p.head = p.next
	for _, other := range p.running {
		p.head = min(p.head, other.at)
	}
}

// noteDelivered records that a client has got the bytes from off to end. In a short window, a node's request for the
// hashes of a later segment waits for that node itself. Giving up its bytes would make upstream send them twice.
func (p *windowPlan) noteDelivered(off, end int64) {
	p.delivered.add(off, end)
	p.sent += end - off
	if p.isShort && end > p.base {
		p.blocked = 0
	}
}

// tick records that the time d has passed. If readers have waited too long for others, it gives up the bytes before them.
func (p *windowPlan) tick(d time.Duration) {
	for _, r := range p.readers {
		r.waited += d
	}
	if p.unused += d; p.isAwaited() {
		p.unused = 0
	}
	if p.next >= p.periodStart+p.capacity/2 {
		p.periodStart, p.blocked = p.next, 0
	}
	if p.base >= p.givenUp+p.capacity {
		p.patience = patience
	}
	waiting := p.firstReaderFrom(p.head)
	if p.head < p.next || waiting >= p.demand || p.roomUntil(p.neededFrom()) > p.next {
		return
	}
	if p.blocked += d; p.blocked >= p.patience {
		p.givenUp, p.blocked, p.patience = waiting, 0, p.patience/2
	}
}

// finished reports whether nobody needs the window: it has delivered the blob's end, or no reader has used it.
func (p *windowPlan) finished() bool {
	if p.hashing {
		return false
	}
	return p.head == p.size && p.neededFrom() == p.size || p.demand == 0 && p.unused >= gatherTime
}

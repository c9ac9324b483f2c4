package fill

// plan decides which range of a blob is fetched next, so that no byte is fetched twice. It does no I/O; fill.mu guards
// it. Offsets and lengths are in bytes.
type plan struct {
	size      int64
	piece     int64 // length of a piece, which the store marks as a whole
	rangeSize int64 // the longest range that is out of order, a multiple of piece
	have      []bool
	missing   int     // pieces
	firstFree int     // no piece before it is free; see isFree
	running   []*span // ranges that are being fetched
}

// span is a range that is being fetched. The bytes from start to at are on disk.
type span struct{ start, at, end int64 }

// wantedRange is what a waiting reader needs next.
type wantedRange struct{ off, end int64 }

func newPlan(size, piece, rangeSize int64, have func(int) bool) *plan {
	count := int((size + piece - 1) / piece)
	p := &plan{size: size, piece: piece, rangeSize: max(piece, rangeSize/piece*piece), have: make([]bool, count)}
	for i := range p.have {
		if p.have[i] = have(i); !p.have[i] {
			p.missing++
		}
	}
	return p
}

// writtenUntil returns the end of the bytes on disk that follow off without a gap. The result is off if there are none.
// It can be greater than `end`, because whole pieces count.
func (p *plan) writtenUntil(off, end int64) int64 {
	for off < end {
		i := int(off / p.piece)
		if p.have[i] {
			off = p.pieceEnd(i)
			continue
		}
		s := p.rangeAt(off)
		if s == nil || s.at <= off {
			return off
		}
		off = s.at
		if s.at < s.end {
			return off
		}
	}
	return off
}

// hasFreePiece reports whether there is a free piece, and moves firstFree to it.
func (p *plan) hasFreePiece() bool {
	for p.firstFree < len(p.have) && !p.isFree(p.firstFree) {
		p.firstFree++
	}
	return p.firstFree < len(p.have)
}

// soon is a number of pieces. If the bytes that a reader waits for are at most this far after the first free piece,
// the reader gets no range of its own: the sequential ranges will soon reach these bytes.
const soon = 16

// startRange returns the range to fetch next, or nil if there is none.
//
// Usually that is the first free piece and the pieces after it: `length` bytes in total, but at least rangeSize. If a
// reader waits for bytes that are far ahead, its range comes first, with at most rangeSize bytes. While there are such
// readers, sequential ranges are not longer than rangeSize either, so that the readers do not wait long.
//
// Example with pieces of 1 MiB, a rangeSize of 4 MiB and a length of 64 MiB: pieces 0 to 9 are on disk, and a reader
// waits for all bytes from piece 200 on. The next range has the pieces 200 to 203, and the one after it the pieces 10
// to 13. Without that reader, the next range would have the pieces 10 to 73.
func (p *plan) startRange(waiters []*waiter, length int64) *span {
	if !p.hasFreePiece() {
		return nil
	}
	next := int64(p.firstFree) * p.piece
	length = max(length, p.rangeSize)
	far := next + max(length, soon*p.piece)
	var longest *waiter // the longest waiting one whose piece is free
	for _, w := range waiters {
		if w.off >= p.size {
			continue
		}
		if w.off >= far {
			length = p.rangeSize
		}
		if longest == nil && p.isFree(int(w.off/p.piece)) {
			longest = w
		}
	}
	if longest != nil && longest.off >= far {
		i := int(longest.off / p.piece)
		return p.addRange(i, min(longest.end, int64(i)*p.piece+p.rangeSize))
	}
	return p.addRange(p.firstFree, next+length)
}

// addRange starts a range with piece i and the free pieces after it that begin before `end`.
func (p *plan) addRange(i int, end int64) *span {
	s := &span{start: int64(i) * p.piece}
	s.at = s.start
	for ; i < len(p.have) && p.isFree(i); i++ {
		if off := int64(i) * p.piece; off > s.start && off >= end {
			break
		}
		s.end = p.pieceEnd(i)
	}
	p.running = append(p.running, s)
	return s
}

// advance records that n more bytes of s are on disk. It returns the pieces that are complete now: first to last-1.
// The caller marks them in the store, and then calls setHave for each.
func (p *plan) advance(s *span, n int64) (first, last int) {
	first = int(s.at / p.piece)
	s.at += n
	last = int(s.at / p.piece)
	if s.at == p.size {
		last = len(p.have)
	}
	return first, last
}

// setHave records that the store has marked piece i.
func (p *plan) setHave(i int) {
	if !p.have[i] {
		p.have[i] = true
		p.missing--
	}
}

// endRange ends a range. If it failed, the rest of it is free again.
func (p *plan) endRange(s *span) {
	for i, other := range p.running {
		if other == s {
			p.running = append(p.running[:i], p.running[i+1:]...)
			break
		}
	}
	if s.at < s.end {
		p.firstFree = min(p.firstFree, int(s.at/p.piece))
	}
}

// isFree reports whether piece i is neither on disk nor being fetched.
func (p *plan) isFree(i int) bool { return !p.have[i] && p.rangeAt(int64(i)*p.piece) == nil }

// rangeAt returns the running range that has the byte at off, or nil.
func (p *plan) rangeAt(off int64) *span {
	for _, s := range p.running {
		if off >= s.start && off < s.end {
			return s
		}
	}
	return nil
}

func (p *plan) pieceEnd(i int) int64 { return min(int64(i+1)*p.piece, p.size) }

package fill

import (
	"math/rand/v2"
	"testing"
	"time"
)

const testPiece = 512 << 10

// scene is a windowPlan with an upstream that answers at once. Offsets are in pieces.
type scene struct {
	*windowPlan
	fetched int64 // bytes
}

func newScene(hashing bool) *scene {
	s := &scene{windowPlan: newWindowPlan(1000*testPiece, 16*testPiece, testPiece)}
	s.hashing = hashing
	return s
}

func (s *scene) open(piece int64) *windowReader {
	r := &windowReader{waiter: waiter{wantedRange: wantedRange{piece * testPiece, (piece + 1) * testPiece}}, at: piece * testPiece}
	s.addReader(r)
	return r
}

// read reads a piece. It returns where the piece came from, and how long that took.
func (s *scene) read(piece int64) (from placement, took time.Duration) {
	r := s.open(piece)
	defer s.removeReader(r)
	for {
		from = s.place(r)
		if s.moving {
			s.endMove()
			continue
		}
		for n := s.fetchable(); n > 0; n = s.fetchable() {
			fetch := &span{s.next, s.next, s.next + n}
			s.running = append(s.running, fetch)
			s.claim(n)
			s.advance(fetch, n)
			s.fetched, s.hashed = s.fetched+n, s.head
		}
		if from == outside || from == inWindow && s.head >= r.end {
			s.noteDelivered(r.off, r.end)
			return from, took
		}
		s.tick(windowTick)
		took += windowTick
	}
}

// readAll reads the pieces from first to end-1, except each `skip`th, all from the window. It returns how long that took.
func (s *scene) readAll(t *testing.T, first, end, skip int64) (sum time.Duration) {
	t.Helper()
	for piece := first; piece < end; piece++ {
		if skip > 0 && piece%skip == 0 {
			continue
		}
		from, took := s.read(piece)
		if sum += took; from != inWindow {
			t.Fatalf("piece %d is not in the window: %+v", piece, s.windowPlan)
		}
	}
	return sum
}

// TestWindowKeepsUndelivered: in whichever order nodes ask for their leases, each byte is fetched once, and nobody waits.
func TestWindowKeepsUndelivered(t *testing.T) {
	for seed := range uint64(50) {
		random, s := rand.New(rand.NewPCG(seed, 0)), newScene(seed%2 == 0)
		for first := int64(0); first < 1000; first += 8 {
			for _, i := range random.Perm(8) {
				if from, took := s.read(first + int64(i)); from != inWindow || took > 0 {
					t.Fatalf("seed %d, piece %d: placement %d after %v", seed, first+int64(i), from, took)
				}
			}
		}
		if s.hashing = false; s.fetched != s.size || !s.finished() {
			t.Errorf("seed %d: %d of %d bytes were fetched; finished: %t", seed, s.fetched, s.size, s.finished())
		}
	}
}

// TestShortWindowWaitsForSlowNode: a node that asks for more segments than the window holds loses no bytes by that. The
// window moves on only when the node stops.
func TestShortWindowWaitsForSlowNode(t *testing.T) {
	s := newScene(true)
	s.isShort = true
	s.readAll(t, 1, 12, 0) // piece 0 is not delivered, so the window cannot move
	s.readAll(t, 15, 16, 0)
	s.place(s.open(16))
	pass := func(d time.Duration) {
		for range d / windowTick {
			s.tick(windowTick)
		}
	}
	for piece := int64(12); piece < 15; piece++ {
		pass(patience / 2)
		if s.readAll(t, piece, piece+1, 0); s.givenUp > s.base {
			t.Fatalf("at piece %d, the bytes before %d are given up", piece, s.givenUp)
		}
	}
	if pass(patience); s.fetchable() == 0 {
		t.Error("the window still waits for a node that has stopped")
	}
}

func TestWindowPlan(t *testing.T) {
	t.Run("a late lease finds its piece", func(t *testing.T) {
		s := newScene(true)
		s.readAll(t, 1, 16, 0)
		if took := s.readAll(t, 0, 1, 0) + s.readAll(t, 16, 100, 0); took > 0 {
			t.Errorf("readers waited for %v", took)
		}
	})
	t.Run("a vanished node delays the others once", func(t *testing.T) {
		s := newScene(true)
		if took := s.readAll(t, 1, 100, 0); took != patience {
			t.Errorf("readers waited for %v", took)
		}
		if from, _ := s.read(0); from != outside {
			t.Errorf("its piece has the placement %d", from)
		}
	})
	t.Run("a reader that hangs delays the others once", func(t *testing.T) {
		s := newScene(false)
		hung := s.open(0)
		if took := s.readAll(t, 0, 100, 0); took != patience || s.place(hung) != outside {
			t.Errorf("readers waited for %v; its placement is %d", took, s.place(hung))
		}
	})
	t.Run("many gaps cost little time", func(t *testing.T) {
		if took := newScene(true).readAll(t, 0, 1000, 3); took > 3*patience {
			t.Errorf("readers waited for %v", took)
		}
	})
	t.Run("a single piece costs little", func(t *testing.T) {
		s := newScene(false)
		if took := s.readAll(t, 500, 501, 0); took > 0 || s.fetched != testPiece {
			t.Errorf("%d bytes after %v", s.fetched, took)
		}
	})
	t.Run("repeated pieces are forwarded until they look like a new transfer", func(t *testing.T) {
		s := newScene(false)
		s.repeated = true
		for piece := range int64(repeatPieces) {
			if from, took := s.read(piece); from != outside || took > 0 || s.fetched > 0 {
				t.Fatalf("piece %d: placement %d after %v; the window has read %d bytes", piece, from, took, s.fetched)
			}
		}
		s.readAll(t, repeatPieces, 1000, 0)
	})
	t.Run("the sha256 skips nothing", func(t *testing.T) {
		s := newScene(true)
		if s.readAll(t, 500, 1000, 0); s.fetched != s.size {
			t.Errorf("%d of %d bytes", s.fetched, s.size)
		}
	})
	t.Run("an unused window moves back", func(t *testing.T) {
		s := newScene(false)
		s.readAll(t, 0, 100, 0)
		s.tick(patience)
		s.readAll(t, 0, 100, 0)
	})
	t.Run("a reader far ahead does not take the window from others", func(t *testing.T) {
		s := newScene(false)
		s.readAll(t, 0, 10, 0)
		far := s.open(500)
		for piece := int64(10); s.place(far) == undecided; piece++ {
			s.readAll(t, piece, piece+1, 0)
			s.tick(windowTick)
		}
		if far.inside || s.moves > 0 {
			t.Errorf("the window has moved to %d", s.base)
		}
	})
	t.Run("the proof waits for readers, and then goes on alone", func(t *testing.T) {
		s := newScene(true)
		if s.readAll(t, 0, 10, 0); s.finishHash() {
			t.Error("it overtakes the readers")
		}
		if s.tick(patience); !s.finishHash() || s.wantedUntil() != s.size {
			t.Errorf("the window stops at %d", s.wantedUntil())
		}
	})
}

// TestExtents compares extents with a list of bytes.
func TestExtents(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for range 200 {
		var e extents
		var has [101]bool
		for range 15 {
			off := random.Int64N(90)
			end := off + random.Int64N(10)
			e.add(off, end)
			for i := off; i < end; i++ {
				has[i] = true
			}
		}
		for off, want := int64(100), int64(100); off >= 0; off-- {
			if !has[off] {
				want = off
			}
			if got := e.firstMissing(off); got != want {
				t.Fatalf("%v: the first missing byte from %d on is %d, want %d", e, off, got, want)
			}
		}
	}
	var e extents
	for i := range int64(2 * maxExtents) {
		e.add(2*i, 2*i+1)
	}
	if len(e) > maxExtents {
		t.Errorf("%d ranges", len(e))
	}
}

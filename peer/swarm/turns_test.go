package swarm

import (
	"fmt"
	"testing"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// listeners are neighbours with news connections, without a network.
type listeners struct {
	offers *offers
	conns  []*newsConn
	heard  []uint // pieces, by neighbour
}

func newListeners(neighbours, pieces int) *listeners {
	l := &listeners{offers: newOffers(pieces), heard: make([]uint, neighbours)}
	for k := range neighbours {
		l.conns = append(l.conns, newNewsConn(nil, fmt.Sprint("peer", k)))
		l.offers.addNewsPeer(l.conns[k], func() {})
	}
	return l
}

// round gives two turns, and returns how many messages follow.
func (l *listeners) round() (messages int) {
	l.offers.giveTurns(2)
	for k, conn := range l.conns {
		select {
		case <-conn.turn:
			pieces, _ := l.offers.takeNews(conn)
			l.heard[k] += pieces.Count()
			messages++
		default:
		}
	}
	return messages
}

func TestMessagesDoNotGrowWithNeighbours(t *testing.T) {
	const pieces = 200
	for _, neighbours := range []int{4, 16, 48} {
		l := newListeners(neighbours, pieces+1)
		for i := range pieces {
			l.offers.received(i)
			if messages := l.round(); messages != 2 {
				t.Fatalf("%d neighbours: %d messages for piece %d", neighbours, messages, i)
			}
		}
		for range neighbours / 2 {
			l.round()
		}
		for k, heard := range l.heard {
			if heard != pieces {
				t.Errorf("neighbour %d of %d has heard of %d pieces", k, neighbours, heard)
			}
		}
		if l.offers.giveTurns(2) {
			t.Errorf("%d neighbours: the turns go on without news", neighbours)
		}
	}
}

// Otherwise, nobody might report the pieces as stuck if the node is lost after its next call to the tracker.
func TestEndOfLeaseTellsAllNeighbours(t *testing.T) {
	l := newListeners(48, 10)
	l.offers.received(3)
	c := &coordinator{s: &Session{}, offers: l.offers}
	c.endLease(&openLease{pieces: []int{3}})
	if got := l.round(); got != 48 {
		t.Errorf("%d of 48 neighbours get a message", got)
	}
}

// A neighbour is not woken for pieces that it has, except when the node has all.
func TestNewsOfCommonPiecesWaits(t *testing.T) {
	l := newListeners(5, 2)
	for _, conn := range l.conns {
		l.offers.addRuns(conn, []ranges.Run{{First: 0, Count: 2}})
	}
	for i, want := range []int{0, 5} {
		l.offers.received(i)
		if got := l.round(); got != want {
			t.Errorf("%d messages after piece %d, want %d", got, i, want)
		}
	}
}

func TestNeighbourThatDoesNotReadTakesNoTurns(t *testing.T) {
	l := newListeners(3, 10)
	deaf := l.conns[0]
	l.conns = l.conns[1:]
	for i := range 9 {
		l.offers.received(i)
		if got := l.round(); i > 0 && got != 2 {
			t.Errorf("%d messages for piece %d", got, i)
		}
	}
	if pieces, _ := l.offers.takeNews(deaf); pieces.Count() != 9 {
		t.Errorf("when it reads again, it hears of %v", pieces)
	}
}

func TestArrivalsDoNotWaitForThePlan(t *testing.T) {
	o := newOffers(1)
	o.lock()
	o.received(0)
	o.mu.Unlock()
	if o.mayLease(0) {
		t.Error("the piece is still missing")
	}
}

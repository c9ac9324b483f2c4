package swarm

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// A neighbour has the even pieces, and hangs while it writes the first odd ones that it has leased. It still sends its
// pieces, and loses its leases.
func TestNeighbourCannotWrite(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, testSize)
	defer s.close()
	hangs, release := make(chan struct{}, 1), make(chan struct{})
	defer close(release)
	m := newMemory(s.blob.torrent)
	m.fill(s.blob, func(i int) bool { return i%2 == 0 })
	m.beforeWrite = func() {
		concurrent.Wake(hangs)
		<-release
	}
	s.startWith(m)
	wait.Receive(t, "the neighbour writes", hangs)
	s.prepare = makeFast
	n := s.start(none)
	s.wait(n)
	if n.session.Stats().FromPeers == 0 {
		t.Error("the neighbour has sent nothing")
	}
}

func TestNeighbourCannotRead(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*Client){"slow node": nil, "fast node": makeFast} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSwarm(t, testSize)
			defer s.close()
			s.board.noLeases = true
			hangs, release := make(chan struct{}, 1), make(chan struct{})
			defer close(release)
			m := newMemory(s.blob.torrent)
			m.fill(s.blob, all)
			m.beforeRead = func() {
				concurrent.Wake(hangs)
				<-release
			}
			s.startWith(m)
			s.prepare = prepare
			n := s.start(none)
			wait.Receive(t, "the neighbour reads", hangs)
			s.start(all)
			s.wait(n)
		})
	}
}

func TestLateRangesLeaveRoomForOtherNeighbours(t *testing.T) {
	now, o := time.Unix(1_700_000_000, 0), newOffers(100)
	w := ways{
		pieceLength: 1 << 19, fast: true, neighbours: ranges.Flight{Pieces: 2, Requests: 9},
		sendsRanges: func(string) bool { return true },
	}
	var got []string
	for i, peer := range []string{"hangs", "idle"} {
		o.addAll(peer)
		o.setAddr(peer, peer)
		for _, c := range o.nextPlan(w, now.Add(time.Duration(i)*lateAfter)).claims {
			got = append(got, c.addr)
		}
	}
	if want := []string{"hangs", "hangs", "idle", "idle"}; !slices.Equal(got, want) {
		t.Errorf("ranges from %v, want %v", got, want)
	}
}

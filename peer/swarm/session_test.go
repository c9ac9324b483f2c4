package swarm

import (
	"errors"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestMirrorSendsEachPieceOnce(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
		s.bePatient()
		for range 4 {
			s.start(none)
		}
		s.wait(s.nodes...)
		if sent := s.registry.sent.Load(); sent != testSize {
			t.Errorf("the registry sent %d bytes of %d", sent, testSize)
		}
		for _, n := range s.nodes {
			if got := n.session.Stats(); got.Wasted > testSize/100 {
				t.Errorf("%s: %+v", n.name, got)
			}
		}
		s.close()
	})
}

func TestPeersAreEnough(t *testing.T) {
	cases := map[string]func(s *swarmUnderTest){
		"one node has all pieces": func(s *swarmUnderTest) {
			s.start(func(int) bool { return true })
			s.start(none)
		},
		"no node has all pieces": func(s *swarmUnderTest) {
			for k := range 3 {
				s.start(func(i int) bool { return i%3 == k })
			}
			s.start(none)
		},
	}
	for name, setup := range cases {
		t.Run(name, func(t *testing.T) {
			inBothWays(t, func(_ *testing.T, s *swarmUnderTest) {
				down := errors.New("connection refused")
				s.registry.err.Store(&down)
				setup(s)
				s.wait(s.nodes...)
				s.close()
			})
		})
	}
}

func TestOnlyMissingPiecesAreFetched(t *testing.T) {
	s := newSwarm(t, testSize)
	s.bePatient()
	var rest int64
	held := func(i int) bool { return i%4 != 3 }
	for i := range s.blob.torrent.Pieces {
		if _, n := s.blob.torrent.span(i); !held(i) {
			rest += n
		}
	}
	s.wait(s.start(held))
	if sent := s.registry.sent.Load(); sent != rest {
		t.Errorf("the registry sent %d bytes, %d were missing", sent, rest)
	}
	s.close()
}

func TestTrackerLost(t *testing.T) { inBothWays(t, testTrackerLost) }

func testTrackerLost(t *testing.T, s *swarmUnderTest) {
	s.bePatient()
	// The nodes learn about each other from the tracker, which gives no leases and then fails.
	s.board.noLeases = true
	for range 3 {
		s.start(none)
	}
	s.awaitMeeting(3)
	s.board.down.Store(true)
	s.wait(s.nodes...)
	if sent := s.registry.sent.Load(); sent != testSize {
		t.Errorf("the registry sent %d bytes of %d", sent, testSize)
	}
	s.close()
}

// awaitMeeting waits until the board has told each running node about all other nodes. There are n in total.
// Connections are not enough: the shares depend on the peers that a Leaser has named.
func (s *swarmUnderTest) awaitMeeting(n int) {
	s.t.Helper()
	wait.For(s.t, "the nodes learn about each other", func() bool {
		s.board.mu.Lock()
		defer s.board.mu.Unlock()
		for _, others := range s.board.told {
			if others < n-1 {
				return false
			}
		}
		return len(s.board.told) == len(s.nodes)
	})
}

func TestPeerSendsWrongBytes(t *testing.T) { inBothWays(t, testPeerSendsWrongBytes) }

func testPeerSendsWrongBytes(_ *testing.T, s *swarmUnderTest) {
	// The node claims to have all pieces, and sends wrong bytes.
	liar := newMemory(s.blob.torrent)
	for i := range liar.have {
		liar.have[i] = true
	}
	s.startWith(liar)
	honest := []*node{s.start(none), s.start(none)}
	s.wait(honest...)
	s.close()
}

func TestStorageFails(t *testing.T) {
	s := newSwarm(t, testSize)
	full := newMemory(s.blob.torrent)
	full.fail = errors.New("no space left on device")
	n := s.startWith(full)
	if err := wait.Receive(t, "the session ends", n.ended); !errors.Is(err, full.fail) {
		t.Errorf("got %v", err)
	}
	n.ended <- nil
	s.close()
}

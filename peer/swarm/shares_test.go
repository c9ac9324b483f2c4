package swarm

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// sharer fetches the share of a node at the times that a test names. The node's own coordinator gets
// no leases, and only connects it.
type sharer struct {
	*coordinator
	peers []wire.Peer
}

func (s sharer) fetch(t *testing.T, now time.Time) {
	s.fetchOwnShare(t.Context(), now, s.peers)
	for len(s.mirror.open) > 0 {
		s.endLease(wait.Receive(t, "the end of a lease", s.ended))
	}
}

// A peer that cannot be reached owns a part of the pieces. The other nodes divide that part among
// themselves.
func TestSilentOwner(t *testing.T) {
	s := newSwarm(t, 2*testSize)
	defer s.close()
	s.bePatient()
	s.board.noLeases = true
	const gone = "gone:1" // nobody dials it
	a, b := s.start(none), s.start(none)
	owners := []string{a.client.Addr(), b.client.Addr(), gone}
	sharers := []sharer{
		{newCoordinator(a.session), []wire.Peer{{Addr: owners[1]}, {Addr: gone}}},
		{newCoordinator(b.session), []wire.Peer{{Addr: owners[0]}, {Addr: gone}}},
	}
	orphans := 0
	for i := range s.blob.torrent.Pieces {
		if sharers[0].ownerOf(i, owners) == gone {
			orphans++
		}
	}
	now := time.Now().Add(s.slack.Nodes)
	for _, step := range []struct {
		what    string
		after   time.Duration
		missing int
	}{
		{"the nodes wait for a connection", 0, len(s.blob.torrent.Pieces)},
		{"they exchange their own shares", connectTime, orphans},
		{"they wait for the third share", takeOverAfter, orphans},
		{"they take it over", time.Millisecond, 0},
	} {
		now = now.Add(step.after)
		wait.For(t, step.what, func() bool {
			for _, n := range sharers {
				n.fetch(t, now)
			}
			return !slices.ContainsFunc(s.nodes, func(n *node) bool { return n.session.Missing() != step.missing })
		})
	}
	s.wait(a, b)
	if sent, size := s.registry.sent.Load(), int64(len(s.blob.bytes)); sent != size {
		t.Errorf("the registry sent %d bytes of %d", sent, size)
	}
}

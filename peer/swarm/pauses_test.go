package swarm

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/wire"
)

// join returns a Session without pieces that does not run.
func (s *swarmUnderTest) join() *Session {
	client := s.client("paused")
	s.t.Cleanup(func() { client.Close() })
	cfg := JoinConfig{Registries: func() []Registry { return []Registry{s.registry} }}
	session, err := client.Join(s.blob.torrent, newMemory(s.blob.torrent), cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(session.leave)
	return session
}

// After a pause of its own process, a node has heard from nobody. If it said so, the tracker would
// lease it what its neighbours have.
func TestPausedNodeBlamesNobody(t *testing.T) {
	session := newSwarm(t, testSize).join()
	now, c := time.Now(), newCoordinator(session)
	c.near = []wire.Peer{{Node: "holder", Addr: "holder:1"}}
	session.offers.addAll("holder")
	session.offers.nextPlan(session.currentWays(nil, now), now)
	c.newReport(now)

	now = now.Add(time.Hour)
	session.pauses.Watch()
	session.pauses.ExcuseOthers(now) // it has not run until then
	if r := c.newReport(now); len(r.Stuck)+len(r.Doubts) > 0 {
		t.Errorf("after a pause, it reports the pieces %v and the peers %v", r.Stuck, r.Doubts)
	}
	session.pauses.Stop()
	if r := c.newReport(now); len(r.Stuck) == 0 || len(r.Doubts) == 0 {
		t.Errorf("without a pause, it reports the pieces %v and the peers %v", r.Stuck, r.Doubts)
	}
}

func TestPausedNodeRepeatsAnImport(t *testing.T) {
	s := newSwarm(t, testSize)
	s.bePatient()
	session := s.join()
	var requests atomic.Int64
	holder := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			session.pauses.ExcuseOthers(time.Now().Add(time.Hour)) // it has not run until then
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Content-Length", strconv.FormatInt(session.pieceLength, 10))
		w.Write(s.blob.bytes[:session.pieceLength])
	}))
	defer holder.Close()
	session.pauses.Watch()
	defer session.pauses.Stop()
	lease := wire.Lease{From: "holder", Addr: holder.Listener.Addr().String()}
	err := session.fetchLeased(wait.Context(t), lease, ranges.Run{Count: 1})
	if sent := s.registry.sent.Load(); err != nil || sent > 0 || !session.storage.Have(0) {
		t.Errorf("the registry sent %d bytes: %v", sent, err)
	}
}

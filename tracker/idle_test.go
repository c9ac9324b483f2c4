package tracker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// idleNode has only complete blobs.
type idleNode struct {
	t *testing.T
	c *client.Client
	wire.BatchAnnounce
}

func numberedKey(i int) wire.Key { return keyOf(1, model.Hash{byte(i), byte(i >> 8)}) }

func newIdleNode(r *region, name string, blobs int) *idleNode {
	n := &idleNode{r.t, r.client(), wire.BatchAnnounce{Node: name, Addr: "127.0.0.1:1"}}
	for i := range blobs {
		n.Blobs = append(n.Blobs, wire.CompleteBlob{Key: numberedKey(i).String(), Size: testSize})
	}
	return n
}

func (n *idleNode) announce() []*wire.AnnounceReply {
	n.t.Helper()
	replies, err := n.c.AnnounceAll(wait.Context(n.t), n.BatchAnnounce)
	must(n.t, err)
	return replies
}

// pass lets time pass, while the nodes announce themselves.
func (r *region) pass(d time.Duration, nodes ...*idleNode) {
	for range d / (5 * time.Second) {
		r.clock.advance(5 * time.Second)
		for _, n := range nodes {
			n.announce()
		}
		r.server.expire()
	}
}

// wantPlaces checks the sum of the complete nodes of all swarms.
func (r *region) wantPlaces(when string, want int) {
	r.t.Helper()
	got := 0
	for _, sw := range r.server.allSwarms() {
		got += sw.state().Complete
	}
	if got != want {
		r.t.Errorf("%s: the swarms have %d complete nodes, want %d", when, got, want)
	}
}

func TestIdleNodes(t *testing.T) {
	const blobs = 2500
	r := newRegion(t, Config{})
	a, b := newIdleNode(r, "a", blobs), newIdleNode(r, "b", blobs)
	a.announce()
	r.wantPlaces("after the first batch", blobs)
	r.restart()
	r.pass(time.Minute, a, b)
	r.costs("an idle node", 300, func() { a.announce() })
	r.wantPlaces("after a minute", 2*blobs)
	r.restart()
	r.pass(5*time.Second, a, b)
	r.wantPlaces("after a restart", 2*blobs)

	left := newNode(r, "a", a.Addr, numberedKey(0))
	left.a.Left = true
	left.ask(0)
	r.wantPlaces("after a has left one", 2*blobs-1)
	a.Blobs = a.Blobs[2:]
	r.pass(25*time.Second, a, b)
	r.wantPlaces("after a has dropped another", 2*blobs-2)
	r.pass(25*time.Second, b)
	r.wantPlaces("after a is lost", blobs)
	a.announce()
	r.wantPlaces("after a is back", 2*blobs-2)

	r.pass(keepEmptySwarm + time.Minute)
	if s := r.server; s.budget.total != 0 || len(s.swarms)+len(s.batchBases.entries) > 0 {
		t.Errorf("%d bytes and %d swarms stay without nodes", s.budget.total, len(s.swarms))
	}
}

// A tracker that has not run for a minute has heard from nobody. It would lease everything again.
func TestPausedTrackerLosesNobody(t *testing.T) {
	r := newRegion(t, Config{})
	r.pass(time.Minute, newIdleNode(r, "a", 1))
	r.server.pauses.Watch()
	r.server.pauses.ExcuseOthers(time.Now().Add(time.Hour)) // it has not run until then
	r.pass(time.Minute)
	r.wantPlaces("after a pause", 1)
	r.server.pauses.Stop()
	r.pass(5 * time.Second)
	r.wantPlaces("without a pause", 0)
}

func TestDownloadInIdleSwarm(t *testing.T) {
	r := newRegion(t, Config{})
	a, lost := newIdleNode(r, "a", 2), newIdleNode(r, "lost", 2)
	r.pass(time.Minute, a, lost)
	r.pass(15*time.Second, a)
	idle := r.server.budget.total - 2*holderBytes

	n := newNode(r, "new", "127.0.0.2:1", numberedKey(0))
	if got := n.ask(4); len(got.Leases) > 0 || got.Holders != 2 || len(got.Peers) != 2 {
		t.Errorf("the new node gets %+v, want both holders and no lease", got)
	}
	if got := a.announce(); !slices.Contains(names(got[0].Peers), "new") || got[1].Peers != nil {
		t.Errorf("the holder gets %+v and %+v", got[0], got[1])
	}
	n.a.Complete = true
	n.ask(0)
	r.clock.advance(resendPeers)
	want := []wire.Peer{{Node: "new", Addr: n.a.Addr, Complete: true}}
	if got := a.announce()[0].Peers; !slices.Equal(got, want) {
		t.Errorf("after the download, the holder gets %+v", got)
	}
	r.pass(idleAfter, a)
	if got := r.server.budget.total; got != idle {
		t.Errorf("the swarms keep %d bytes, want %d", got, idle)
	}

	// The only holder finds its copy damaged.
	if got := newNode(r, "a", a.Addr, numberedKey(0)).ask(1); len(got.Leases) != 1 || got.Holders != 0 {
		t.Errorf("the repair gets %+v", got)
	}
}

func TestCompleteNodesGetNoPeers(t *testing.T) {
	r := newRegion(t, Config{})
	for round := range 3 {
		for i := range 4 {
			n := newNode(r, fmt.Sprint("n", i), "127.0.0.1:1", numberedKey(0))
			n.a.Complete = true
			if got := n.ask(0).Peers; got != nil {
				t.Errorf("round %d: %+v", round, got)
			}
		}
		r.clock.advance(resendPeers)
	}
}

package swarm

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/wire"
)

func claimedFrom(p plan) (list []string) {
	for _, c := range p.claims {
		list = append(list, fmt.Sprint(c.addr, "/", c.busy))
	}
	return list
}

// The node has 19 pieces. Each neighbour is named after the number of its pieces.
func TestCrowdedNodeChoosesNeighbours(t *testing.T) {
	now, o := time.Unix(1_700_000_000, 0), newOffers(100)
	for i := range 19 {
		o.received(99 - i)
	}
	connect := func(count int) {
		o.setAddr(count, fmt.Sprint(count))
		for i := range count {
			o.add(count, i)
		}
	}
	w := ways{
		pieceLength: 1 << 19, crowded: true, crowd: ranges.Flight{Pieces: 2, Requests: 9},
		sendsRanges: func(string) bool { return true },
	}
	expect := func(when string, want ...string) plan {
		t.Helper()
		p := o.nextPlan(w, now)
		if got := claimedFrom(p); !slices.Equal(got, want) || len(p.want) > 0 {
			t.Fatalf("%s: ranges from %v, want %v; the library gets %v", when, got, want, p.want)
		}
		return p
	}
	connect(20)
	declined := expect("from a neighbour that is ahead", "20/3").claims[0]
	connect(10)
	expect("from one that is behind", "10/4")
	connect(30)
	expect("with a full link")
	o.noteBusy(declined, now)
	o.endClaim(declined)
	expect("after one has declined", "30/3")
	now, w.insist = now.Add(SilentAfter), true
	expect("when nothing arrives", "20/0")
}

// makeCrowded lets the next nodes hear of many peers. All have the address of one node.
func (s *swarmUnderTest) makeCrowded(n *node) {
	s.board.mu.Lock()
	defer s.board.mu.Unlock()
	for i := range wire.MaxPeers {
		s.board.addrs[fmt.Sprint("other", i)] = n.client.Addr()
	}
}

func TestCrowdedNodeFetchesRanges(t *testing.T) {
	s := newSwarm(t, 3<<20)
	defer s.close()
	s.board.noLeases = true
	s.makeCrowded(s.start(all))
	n := s.start(none)
	s.wait(n)
	if n.session.byRanges.Load() == 0 {
		t.Error("no byte came as a range")
	}
}

func TestNeighbourThatAlwaysDeclines(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer server.Close()
	s := newSwarm(t, 3<<20)
	defer s.close()
	s.board.noLeases = true
	s.makeCrowded(s.start(all))
	s.prepare = func(c *Client) { sendRangesTo(c, strings.TrimPrefix(server.URL, "http://")) }
	s.wait(s.start(none))
}

func TestBusyNodeDeclinesOnlyIfAllowed(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
		n := s.start(all)
		defer s.close()
		z, length := n.client.ranges, n.session.verifier.length
		z.uplink.admit(1, length, time.Now().Add(time.Hour))
		for _, busy := range []int{0, 1, 2} {
			from := n.session.neighbour(n.client.Addr(), true)
			from.stallTime, from.busy = time.Minute, busy
			body, err := from.Range(wait.Context(t), 0, length)
			if err == nil {
				body.Close()
			}
			if declines := busy == 1; errors.Is(err, errBusy) != declines || err != nil && !declines {
				t.Errorf("busy=%d: %v", busy, err)
			}
		}
	})
}

func TestUplinkAdmits(t *testing.T) {
	const length = 1 << 19
	now := time.Unix(1_700_000_000, 0)
	var u uplink
	expect := func(when string, want int) {
		t.Helper()
		got := 0
		for u.admit(3, length, now) {
			got++
		}
		if got != want {
			t.Errorf("%s: %d more ranges, want %d", when, got, want)
		}
	}
	expect("at first", 3)
	u.end(now, length, now)
	expect("after one has ended", 1)
	now = now.Add(time.Minute)
	expect("when the receivers do not read", 3)
	u.rate.Add(20*length, now)
	expect("on a fast link", 17)
}

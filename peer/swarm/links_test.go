package swarm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// newStalledSwarm returns a swarm in which only peers send pieces.
func newStalledSwarm(t *testing.T) *swarmUnderTest {
	s := newSwarm(t, testSize)
	s.bePatient()
	s.board.noLeases = true
	t.Cleanup(s.close)
	return s
}

func (n *node) awaitLinks(t *testing.T, byNews, byLibrary []*node) {
	t.Helper()
	are := func(addrs []string, nodes []*node) bool {
		var want []string
		for _, other := range nodes {
			want = append(want, other.client.Addr())
		}
		return slices.Equal(slices.Compact(slices.Sorted(slices.Values(addrs))), slices.Sorted(slices.Values(want)))
	}
	wait.For(t, n.name+" is connected in the right ways", func() bool {
		return are(n.session.offers.newsAddrs(), byNews) && are(n.session.libraryAddrs(), byLibrary)
	})
}

func TestFastNodesDoNotNeedTheLibrary(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
		s.bePatient()
		s.prepare = func(c *Client) { c.budget.Received(ranges.Zones, 1<<30, time.Now().Add(time.Hour)) }
		for range 5 {
			s.start(none)
		}
		defer s.close()
		s.wait(s.nodes...)
		for _, n := range s.nodes {
			if stats := n.session.Stats(); stats.ByRanges != stats.FromPeers || stats.Wasted > 0 {
				t.Errorf("%s: %+v", n.name, stats)
			}
			n.awaitLinks(t, nil, nil)
		}
		if sent := s.registry.sent.Load(); sent != testSize {
			t.Errorf("the registry sent %d bytes of %d", sent, testSize)
		}
	})
}

// Only the slow node's own connections are the library's, and they change with its rate.
func TestConnectionsFollowTheRate(t *testing.T) {
	s := newStalledSwarm(t)
	s.prepare = leaveNew
	a, b, c := s.start(none), s.start(none), s.start(none)
	c.awaitLinks(t, []*node{a, b}, nil)
	makeSlow(c.client)
	c.awaitLinks(t, nil, []*node{a, b})
	a.awaitLinks(t, []*node{b}, []*node{c})
	makeFast(c.client)
	makeFast(c.client)
	c.awaitLinks(t, []*node{a, b}, nil)
	a.awaitLinks(t, []*node{b, c}, nil)
}

// The library hears of pieces that came while it had no peer.
func TestLateSlowNeighbourGetsEarlierPieces(t *testing.T) {
	s := newStalledSwarm(t)
	s.prepare = makeFast
	first, fast := s.start(func(i int) bool { return i > 0 }), s.start(none)
	wait.For(t, "the fast node has what there is", func() bool { return fast.session.Missing() == 1 })
	first.stop()
	fast.awaitLinks(t, nil, nil)
	s.prepare = makeSlow
	slow := s.start(func(i int) bool { return i == 0 })
	s.wait(slow, fast)
}

// A neighbour that the node cannot dial still sends its pieces, over its own connection.
func TestNeighbourBehindAFirewall(t *testing.T) {
	s := newStalledSwarm(t)
	s.prepare = makeFast
	holder := s.start(all)
	closed := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer closed.Close()
	s.prepare = func(c *Client) {
		makeFast(c)
		sendRangesTo(c, strings.TrimPrefix(closed.URL, "http://"))
	}
	s.board.mu.Lock()
	s.board.hidden = holder.name
	s.board.mu.Unlock()
	s.wait(s.start(none))
}

// A neighbour says something false on its news connection, and then nothing. The node hangs up, and gets the pieces
// from others.
func TestFalseNews(t *testing.T) {
	const pieces = testSize>>19 + 1
	for name, news := range map[string][]byte{"pieces that it lacks": rawNews(0, pieces), "invalid runs": rawNews(0, pieces+1)} {
		t.Run(name, func(t *testing.T) {
			s := newStalledSwarm(t)
			hungUp := make(chan struct{})
			liar := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if !strings.HasSuffix(r.URL.Path, "/news") {
					http.NotFound(w, r)
					return
				}
				conn, _, _ := http.NewResponseController(w).Hijack()
				defer conn.Close()
				fmt.Fprintf(conn, "HTTP/1.1 101 \r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n%s", newsProtocol, news)
				_, _ = io.Copy(io.Discard, conn)
				close(hungUp)
			}))
			defer liar.Close()
			s.prepare = makeFast
			n, addr := s.start(none), strings.TrimPrefix(liar.URL, "http://")
			n.session.connect(addr, time.Now())
			wait.Receive(t, "the node hangs up", hungUp)
			if n.session.takesNews(addr, time.Now()) {
				t.Error("the liar may come back")
			}
			s.start(all)
			s.wait(n)
		})
	}
}

func TestNewsHandshakeRefusals(t *testing.T) {
	s := newStalledSwarm(t)
	slow := s.start(none)
	swarms := "http://" + slow.client.Addr() + "/v1/swarms/"
	own := swarms + slow.session.hash.HexString()
	for _, tt := range []struct {
		url, upgrade string
		want         int
	}{
		{own + "/news?port=1", newsProtocol, http.StatusConflict},
		{own + "/news?port=1", "", http.StatusBadRequest},
		{own + "/news?port=0", newsProtocol, http.StatusBadRequest},
		{own + "/news?port=65536", newsProtocol, http.StatusBadRequest},
		{swarms + "x/news?port=1", newsProtocol, http.StatusBadRequest},
		{swarms + strings.Repeat("0", 40) + "/news?port=1", newsProtocol, http.StatusServiceUnavailable},
	} {
		plain := context.WithValue(t.Context(), callerKey{}, caller{}) // as the server does for a connection
		req := httptest.NewRequestWithContext(plain, http.MethodGet, tt.url, http.NoBody)
		req.Header.Set("Upgrade", tt.upgrade)
		answer := httptest.NewRecorder()
		if slow.client.ranges.server.Handler.ServeHTTP(answer, req); answer.Code != tt.want {
			t.Errorf("%s, Upgrade %q: status %d, want %d", tt.url, tt.upgrade, answer.Code, tt.want)
		}
	}
}

// A node refuses a second connection only if its own handshake succeeds.
func TestOwnHandshakeDecides(t *testing.T) {
	for _, err := range []error{nil, errors.New("i/o timeout")} {
		l, answer, has := newLinks(), make(chan error), make(chan bool)
		l.dial("peer:1", func() (*newsConn, error) { return nil, <-answer }, func(*newsConn, error) { <-l.ctx.Done() })
		go func() { has <- l.hasDialled(t.Context(), "peer:1") }()
		answer <- err
		if got := <-has; got != (err == nil) {
			t.Errorf("after the error %v: %t", err, got)
		}
		l.close()
	}
}

func TestNewsConnectionLimits(t *testing.T) {
	l := newLinks()
	admitted := func(n int, addr func(k int) string) (count int) {
		for k := range n {
			if l.admit(addr(k)) {
				count++
				t.Cleanup(func() { l.release(addr(k)) })
			}
		}
		return count
	}
	if got := admitted(100, func(k int) string { return fmt.Sprint("one:", k) }); got != maxNewsConnsPerHost {
		t.Errorf("%d connections from one address", got)
	}
	if got := admitted(100, func(k int) string { return fmt.Sprint("host", k, ":1") }); got != maxNewsConns-maxNewsConnsPerHost {
		t.Errorf("%d connections from other addresses", got)
	}
}

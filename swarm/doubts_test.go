package swarm

import (
	"net"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

func TestDoubts(t *testing.T) {
	now := time.Now()
	later := func(d time.Duration) time.Time { return now.Add(d) }
	tr := newSuppliers()
	peers := []wire.Peer{{Node: "a", Addr: "10.0.0.1:1"}, {Node: "b", Addr: "10.0.0.2:1"}, {Node: "c", Addr: "[::1]:1"}}
	from := func(ip string) *net.TCPAddr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: 9} }
	check := func(at time.Time, banned []string, want ...string) {
		t.Helper()
		if got := tr.doubted(peers, banned, 0, at); !slices.Equal(got, want) {
			t.Errorf("at %v: doubts %v, want %v", at.Sub(now), got, want)
		}
	}
	check(now, nil)
	check(now, []string{"10.0.0.2", "10.0.0.9"}, "b")
	tr.addBlock("conn", from("10.0.0.1"), later(time.Second))
	check(later(2500*time.Millisecond), nil, "b", "c")
	tr.removeConn("conn")
	tr.removeConn("other")
	check(later(2900*time.Millisecond), nil, "b", "c")
	check(later(3100*time.Millisecond), nil, "b", "c")
	tr.addBlock("again", from("::1"), later(3200*time.Millisecond))
	// Peer a once paused for a second, so it is doubted four seconds later than a peer that has sent nothing.
	check(later(6900*time.Millisecond), nil, "b")
	check(later(7100*time.Millisecond), nil, "a", "b")
	// Peers that are no longer listed are forgotten. When b returns, it is new.
	tr.removeConn("again")
	peers = peers[:1]
	check(later(9*time.Second), []string{"10.0.0.2"}, "a")
	if len(tr.byHost) != 1 || len(tr.byConn) != 0 {
		t.Errorf("still stored: %v, %v", tr.byHost, tr.byConn)
	}
	peers = append(peers, wire.Peer{Node: "b", Addr: "10.0.0.2:1"})
	check(later(10*time.Second), nil, "a")
}

// A peer that regularly sends a block every few seconds is not doubtful. A peer that stops is. Earlier pauses lose their weight.
func TestActivity(t *testing.T) {
	now := time.Now()
	p := NewActivity(now)
	for range 10 {
		now = now.Add(4 * time.Second)
		if p.IsDoubtful(now) && p.pause > 0 {
			t.Fatalf("doubtful between two blocks: %+v", p)
		}
		p.AddBlock(now)
	}
	if !p.IsDoubtful(now.Add(maxDoubtAfter + 1)) {
		t.Error("a silent peer is never doubtful")
	}
	for range 50 {
		now = now.Add(10 * time.Millisecond)
		p.AddBlock(now)
	}
	if p.IsDoubtful(now.Add(doubtAfter)) || !p.IsDoubtful(now.Add(doubtAfter+100*time.Millisecond)) {
		t.Errorf("after many fast blocks: %+v", p)
	}
}

// A full link that many peers share is not silence.
func TestSharedLink(t *testing.T) {
	for name, tt := range map[string]struct {
		perSecond   int64
		connections int
		want        time.Duration
	}{
		"48 peers on a slow link": {10 * BlockSize, 48, 9600 * time.Millisecond},
		"a fast link":             {10_000 * BlockSize, 5, time.Millisecond},
		"peers that only chatter": {BlockSize / 2, 48, 0},
		"a peer that trickles":    {BlockSize, 48, maxDoubtAfter},
	} {
		now := time.Unix(1_700_000_000, 0)
		var l sharedLink
		l.update(1<<30, tt.connections, now)
		l.update(1<<30+tt.perSecond, tt.connections, now.Add(time.Second))
		if l.delay != tt.want {
			t.Errorf("%s: a delay of %v, want %v", name, l.delay, tt.want)
		}
	}
}

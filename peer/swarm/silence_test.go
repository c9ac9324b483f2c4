package swarm

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

func TestSilentPeers(t *testing.T) {
	now := time.Now()
	later := func(d time.Duration) time.Time { return now.Add(d) }
	var tr peerActivity
	peers := []wire.Peer{{Node: "a", Addr: "10.0.0.1:1"}, {Node: "b", Addr: "10.0.0.2:1"}, {Node: "c", Addr: "[::1]:1"}}
	check := func(at time.Time, banned []string, want ...string) {
		t.Helper()
		if got := tr.silentPeers(peers, banned, at); !slices.Equal(got, want) {
			t.Errorf("at %v: silent are %v, want %v", at.Sub(now), got, want)
		}
	}
	check(now, nil)
	check(now, []string{"10.0.0.2", "10.0.0.9"}, "b")
	tr.addBlock("10.0.0.1", later(time.Second))
	check(later(2500*time.Millisecond), nil, "b", "c")
	check(later(2900*time.Millisecond), nil, "b", "c")
	check(later(3100*time.Millisecond), nil, "b", "c")
	tr.addBlock("::1", later(3200*time.Millisecond))
	// Peer a once paused for a second, so it is silent four seconds later than a peer that has sent nothing.
	check(later(6900*time.Millisecond), nil, "b")
	check(later(7100*time.Millisecond), nil, "a", "b")
	// Peers that are no longer listed are forgotten. When b returns, it is new.
	peers = peers[:1]
	check(later(9*time.Second), []string{"10.0.0.2"}, "a")
	if len(tr.byHost) != 1 {
		t.Errorf("still stored: %v", tr.byHost)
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
	if !p.IsDoubtful(now.Add(maxSilence + 1)) {
		t.Error("a silent peer is never doubtful")
	}
	for range 50 {
		now = now.Add(10 * time.Millisecond)
		p.AddBlock(now)
	}
	if p.IsDoubtful(now.Add(SilentAfter)) || !p.IsDoubtful(now.Add(SilentAfter+100*time.Millisecond)) {
		t.Errorf("after many fast blocks: %+v", p)
	}
}

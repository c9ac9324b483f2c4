package swarm

import (
	"testing"
	"time"
)

// give lets a peer answer perSecond blocks per second. The node requests as many as allowed, but at most wanted.
func give(w *Window, now *time.Time, wanted, perSecond int) {
	n := min(wanted, w.Limit())
	for range n {
		w.AddRequest(*now)
	}
	*now = now.Add(time.Duration(n) * time.Second / time.Duration(perSecond))
	for range n {
		w.EndRequest(*now)
	}
}

func TestWindow(t *testing.T) {
	const plenty = 1 << 20
	now := time.Unix(1_700_000_000, 0)
	for _, c := range []struct {
		name                    string
		most, wanted, perSecond int
		want                    int
	}{
		{"what a fast peer sends in a quarter of a second", 1024, plenty, 800, 200},
		{"the minimum for a slow peer", 1024, plenty, 1, minWindow},
		{"the limit of the peer", 50, plenty, 800, 50},
		{"a peer that accepts one request", 1, plenty, 800, 1},
		{"a peer with an invalid limit", -7, plenty, 800, 1},
		{"no change if the node needs less than allowed", 1024, 1, 800, firstWindow},
	} {
		w := NewWindow(c.most)
		for range 20 {
			give(w, &now, c.wanted, c.perSecond)
		}
		if w.Limit() != c.want {
			t.Errorf("%s: %d blocks, want %d", c.name, w.Limit(), c.want)
		}
	}

	w := NewWindow(1024)
	w.EndRequest(now) // of a request before the Window existed
	for range 20 {
		give(w, &now, plenty, 800)
	}
	give(w, &now, plenty, 100) // the peer now also sends to others
	if w.Limit() > 100/4 {
		t.Errorf("%d blocks for a peer that sends 100 per second", w.Limit())
	}
	give(w, &now, plenty, 1<<20)
	if w.Limit() > 2*100/4 {
		t.Errorf("%d blocks after one fast answer, want at most twice as many as before", w.Limit())
	}
}

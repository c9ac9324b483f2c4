package tracker

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestBatchAnnounce: batches keep a node in its swarms, also in those of a restarted tracker.
func TestBatchAnnounce(t *testing.T) {
	r := newRegion(t, Config{})
	c, one, other := r.client(), keyOf(1, model.Hash{1}), keyOf(2, model.Hash{2})
	batch := wire.BatchAnnounce{Node: "a", Addr: "127.0.0.1:1", Blobs: []wire.CompleteBlob{
		{Key: one.String(), Size: testSize}, {Key: one.String(), Size: -1}, {Key: other.String(), Size: testSize},
	}}
	for round := range 10 {
		if round == 1 {
			r.restart()
		}
		r.clock.advance(5 * time.Second)
		replies, err := c.AnnounceAll(wait.Context(t), batch)
		if err != nil || replies[0] == nil || replies[1] != nil || replies[2] == nil || replies[2].Interval() != 5*time.Second {
			t.Fatalf("%+v, %v", replies, err)
		}
	}
	for _, key := range []wire.Key{one, other} {
		got := newNode(r, "b", "127.0.0.2:1", key).ask(0).Peers
		if want := []wire.Peer{{Node: "a", Addr: batch.Addr, Complete: true}}; !slices.Equal(got, want) {
			t.Errorf("peers: %+v", got)
		}
	}
	batch.Blobs = []wire.CompleteBlob{{Key: "abc", Size: 1}}
	if _, err := c.AnnounceAll(wait.Context(t), batch); err == nil {
		t.Error("a wrong key is accepted")
	}
}

package tracker

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestDraftHolders: the tracker is new, and has no desired set yet.
func TestDraftHolders(t *testing.T) {
	const reference = "id.drafts.shoal.internal/files@sha256:1"
	s, whole := newShared(t), []string{wire.ImageID(reference)}
	report := func(cluster, node, addr string, p wire.Progress) {
		p.Node, p.Sender = node, wire.Sender{Run: node, Addr: addr}
		if err := s.as("cluster/"+cluster+"/node/"+node).Report(wait.Context(t), p); err != nil {
			t.Fatal(err)
		}
	}
	ready := []wire.ModelProgress{{Name: "a", Reference: reference, State: stateReady}}
	report("one", "silent", "127.0.0.1:1", wire.Progress{Unused: whole})
	s.clock.advance(silentAfter + time.Second)
	report("one", "unused", "127.0.0.1:2", wire.Progress{Unused: whole})
	report("one", "used", "127.0.0.1:3", wire.Progress{Models: ready, Unused: whole})
	report("one", "earlier-release", "127.0.0.1:4", wire.Progress{Models: ready})
	report("one", "other-draft", "127.0.0.1:5", wire.Progress{Unused: []string{wire.ImageID(reference + "2")}})
	report("two", "other-cluster", "127.0.0.1:6", wire.Progress{Unused: whole})

	got, err := s.as("cluster/one/controller").DraftHolders(wait.Context(t), reference)
	if slices.Sort(got); err != nil || !slices.Equal(got, []string{"127.0.0.1:2", "127.0.0.1:3"}) {
		t.Errorf("holders %v, %v", got, err)
	}
	for _, who := range []string{"cluster/one/node/used", "cluster/one/mirror", "cluster/one/client"} {
		if got, err := s.as(who).DraftHolders(wait.Context(t), reference); err == nil {
			t.Errorf("%s gets %v", who, got)
		}
	}
}

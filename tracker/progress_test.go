package tracker

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestProgress(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	long := make([]byte, 2*maxError)
	for i := range long {
		long[i] = 'x'
	}
	for _, name := range []string{"b", "a"} {
		p := wire.Progress{Node: name, Models: []wire.ModelProgress{{Name: "llm", State: "fetching", Bytes: 1, Total: 2, Error: string(long)}}}
		if err := c.Report(wait.Context(t), p); err != nil {
			t.Fatal(err)
		}
		r.clock.advance(time.Minute)
	}
	expect := func(want ...string) []wire.Progress {
		t.Helper()
		all, err := c.Progress(wait.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, p := range all {
			got = append(got, p.Node)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("progress of %v, want %v", got, want)
		}
		return all
	}
	all := expect("a", "b")
	if p := all[0]; p.AgeMS != 60_000 || len(p.Models) != 1 || p.Models[0].Bytes != 1 || len(p.Models[0].Error) != maxError {
		t.Errorf("a's progress is %+v", p)
	}
	r.clock.advance(time.Millisecond)
	expect("a")
	r.clock.advance(time.Minute)
	expect()
}

func TestOnlyNewsOfMirrorsEndsTheWait(t *testing.T) {
	p := progressReports{nodes: map[nodeID]*report{}, faults: map[nodeID]map[string]time.Time{}}
	wakes := func(node, state string) bool {
		news := p.nextMirrorNews()
		p.add(&report{Progress: wire.Progress{Node: node, Models: []wire.ModelProgress{{Name: "m", State: state}}}}, 10)
		select {
		case <-news:
			return true
		default:
			return false
		}
	}
	first, same, other := wakes(wire.MirrorName, stateFailed), wakes(wire.MirrorName, stateFailed), wakes(wire.MirrorName, stateReady)
	if ofNode := wakes("a", stateReady); !first || same || !other || ofNode {
		t.Errorf("a mirror's first report: %t, the same: %t, another: %t, a node's: %t", first, same, other, ofNode)
	}
}

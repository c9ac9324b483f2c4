package tracker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// statusNow does not depend on how long the last calculation has taken.
func (r *region) statusNow() wire.StatusReply {
	r.server.statuses.keepOnly(func(string) bool { return false })
	status, err := r.client().Status(wait.Context(r.t), 0, 0)
	must(r.t, err)
	return status
}

func TestLimitOfNodes(t *testing.T) {
	r, ctx := newRegion(t, Config{MaxNodes: 2}), wait.Context(t)
	r.desire(numberedModel(0))
	for _, name := range []string{"mirror/1", "a", "b", "mirror/2"} {
		must(t, r.client().Report(ctx, wire.Progress{Node: name}))
	}
	c := r.client()
	if err := c.Report(ctx, wire.Progress{Node: "c"}); !strings.Contains(fmt.Sprint(err), "--max-nodes") {
		t.Errorf("the third node: %v", err)
	}
	want := wire.Reporters{Count: 1, First: wire.NodeNote{Node: "c", Message: tooManyNodes(2)}}
	if got := r.statusNow().Region; got.Mirrors != 2 || got.RefusedNodes != want {
		t.Errorf("status: %+v", got)
	}
	r.pass(keepProgress + 5*time.Second)
	must(t, c.Report(ctx, wire.Progress{Node: "c"}))
	if got := r.statusNow().Region; got.RefusedNodes.Count != 0 {
		t.Errorf("with room: %+v", got)
	}
}

func TestLimitOfModels(t *testing.T) {
	r, ctx := newRegion(t, Config{MaxModels: 2}), wait.Context(t)
	c, models := r.client(), []wire.DesiredModel{numberedModel(0), numberedModel(1), numberedModel(2)}
	refusesFirst := func(when string) {
		t.Helper()
		if err := c.SetDesired(ctx, wire.Desired{Models: models}); !client.IsOverLimit(err) {
			t.Fatalf("%s: %v", when, err)
		}
		status := r.statusNow()
		for _, m := range status.Models {
			refused := m.Name == models[0].Name
			_, err := c.Model(ctx, m.Name)
			if strings.Contains(m.MirrorError, "tracker.maxModels") != refused || (err != nil) != refused {
				t.Errorf("%s: %+v, %v", when, m, err)
			}
			if client.IsNoModel(err) {
				t.Errorf("%s: nodes would remove %s", when, m.Name)
			}
		}
		if len(status.Models) != 3 {
			t.Errorf("%s: %+v", when, status)
		}
	}
	r.desire(models[1:]...)
	refusesFirst("it came last")
	r.restart()
	models[0].Created = 1
	refusesFirst("it is the newest")
	must(t, c.SetDesired(ctx, wire.Desired{Models: models[:2]}))
	_, err := c.Model(ctx, models[0].Name)
	must(t, err)
}

func TestLimitOfSwarmsRefusesOnlyTheExcess(t *testing.T) {
	n := newIdleNode(newRegion(t, Config{MaxSwarms: 2}), "a", 3)
	for range 2 {
		if got := n.announce(); got[0] == nil || got[1] == nil || got[2] != nil {
			t.Errorf("replies: %v", got)
		}
	}
}

func TestRestartedTrackerWaitsForLateNodes(t *testing.T) {
	for lastNode, want := range map[time.Duration]time.Duration{
		0:                allReportedAfter,
		20 * time.Second: 20*time.Second + newNodesPause,
		time.Hour:        maxReportWait,
	} {
		var g grace
		start, waited := time.Now(), time.Duration(0)
		g.noteContact(start, false, true)
		for ; !g.allReported(start.Add(waited)); waited += time.Second {
			if waited <= lastNode {
				g.noteNewNode(start.Add(waited))
			}
		}
		g.noteNewNode(start.Add(waited)) // a later node changes nothing
		if waited != want || !g.allReported(start.Add(waited)) {
			t.Errorf("with new nodes for %v, it waits %v, want %v", lastNode, waited, want)
		}
	}
}

// A node that is late after a restart keeps its preload while many others are missing, too.
func TestLateNodeKeepsItsPreload(t *testing.T) {
	r, ctx, m := newRegion(t, Config{}), wait.Context(t), numberedModel(0)
	m.NodeCount = 1
	for i := range 2000 {
		m.Nodes = append(m.Nodes, nodeName(i))
	}
	r.server.noteContact(false, "an earlier epoch")
	r.desire(m)
	must(t, r.client().Report(ctx, readyReport(nodeName(0), nil)))
	r.pass(20 * time.Second)
	must(t, r.client().Report(ctx, readyReport(nodeName(1), []wire.DesiredModel{m})))
	r.pass(25 * time.Second)
	if got, err := r.client().Desired(ctx, nodeName(1), "", 0); err != nil || len(got.Models) != 1 {
		t.Errorf("the node that has the model gets %+v, %v", got.Models, err)
	}
}

// After an overload, the last node may need a whole timeout for its next try.
func TestLastNodeAfterAnOverload(t *testing.T) {
	for missing, wantWait := range []bool{false, true} {
		var g grace
		now := time.Now()
		g.noteContact(now, false, true)
		for range 30 {
			now = now.Add(time.Second)
			g.noteNewNode(now)
		}
		g.noteMissing(now, missing)
		waits := !g.allReported(now.Add(13 * time.Second))
		if waits != wantWait || !g.allReported(now.Add(20*time.Second)) {
			t.Errorf("with %d missing nodes, the pause has %s", missing, g.pause())
		}
	}
}

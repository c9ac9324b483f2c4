package member

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	tracker "github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestSendDesiredSetAgainAfterError: a failed request may have reached the tracker, so the previous set is sent again.
func TestSendDesiredSetAgainAfterError(t *testing.T) {
	writes := 0
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if writes++; writes == 2 {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer web.Close()
	client, err := tracker.New(tracker.Config{URL: web.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	w := newRegionWatcher(client, slog.New(slog.DiscardHandler))
	a, b := wire.Desired{Registries: []string{"a"}}, wire.Desired{Registries: []string{"b"}}
	for i, step := range []struct {
		set    wire.Desired
		fails  bool
		writes int
	}{{a, false, 1}, {a, false, 1}, {b, true, 2}, {a, false, 3}} {
		if err := w.sendDesiredSet(t.Context(), step.set); (err != nil) != step.fails || writes != step.writes {
			t.Errorf("step %d: %d writes, %v", i, writes, err)
		}
	}
}

// TestForgetRemoved: the tracker sends the state of a model once. After the member has forgotten a state, it requests
// everything.
func TestForgetRemoved(t *testing.T) {
	w := newRegionWatcher(nil, slog.New(slog.DiscardHandler))
	has := func(names ...string) map[string]bool {
		set := map[string]bool{}
		for _, n := range names {
			set[n] = true
		}
		return set
	}
	w.setExpected(has("a", "b"), has("n"))
	w.recordReply(wire.StatusReply{
		Models: []wire.ModelStatus{{Name: "a"}, {Name: "b"}},
		Nodes:  []wire.NodeProblems{{Node: "n", Problems: make([]wire.Problem, 1)}},
	})
	if after := w.forgetRemoved(7); after != 7 {
		t.Errorf("nothing was removed, and the next revision is %d", after)
	}
	w.setExpected(has("a"), has("n"))
	w.setExpected(has("a", "b"), has("n"))
	if after := w.forgetRemoved(7); after != 7 || len(w.state().models) != 2 {
		t.Errorf("a model that exists again is forgotten: %v", w.state().models)
	}
	w.setExpected(has("a"), has())
	if after := w.forgetRemoved(7); after != 0 || len(w.state().models) != 1 || len(w.state().problems) != 0 {
		t.Errorf("the state is %+v, and the next revision is %d", w.state(), after)
	}
	if after := w.forgetRemoved(8); after != 8 {
		t.Errorf("everything is requested a second time")
	}
}

// TestTrackerHasMoved: after the tracker was started on another node, the desired set is not sent to the old one, which
// may still run.
func TestTrackerHasMoved(t *testing.T) {
	var callers []string
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		callers = append(callers, r.RemoteAddr) // one for each connection
		w.WriteHeader(http.StatusNoContent)
	}))
	defer web.Close()
	client, err := tracker.New(tracker.Config{URL: web.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	w := newRegionWatcher(client, slog.New(slog.DiscardHandler))
	_, err = client.Status(t.Context(), 0, 0)
	w.recordError(err)
	if err := w.sendDesiredSet(t.Context(), wire.Desired{}); err != nil || len(callers) != 2 || callers[0] == callers[1] {
		t.Errorf("the calls came from %v, %v", callers, err)
	}
}

// After a deletion, the tracker repeats all models. That must not hold up the next status.
func TestPauseCountsOnlyChanges(t *testing.T) {
	w, reply := newRegionWatcher(nil, nil), wire.StatusReply{}
	for i := range 2200 {
		reply.Models = append(reply.Models, wire.ModelStatus{Name: fmt.Sprint(i)})
	}
	if got := w.pauseAfter(reply); got != maxPause {
		t.Errorf("all are new: %v", got)
	}
	w.recordReply(reply)
	reply.Models[7].OnDisk++
	if got := w.pauseAfter(reply); got != pausePerModel {
		t.Errorf("one has changed: %v", got)
	}
}

func TestProgressOfPodsCausesNoWholePass(t *testing.T) {
	w := newRegionWatcher(nil, nil)
	reply := wire.StatusReply{Nodes: []wire.NodeProblems{{Node: "a"}}}
	w.recordReply(reply)
	reply.Nodes[0].Waits = []wire.Wait{{Model: "m"}}
	whole := w.recordReply(reply)
	if waits, _ := w.podProgress(); whole || len(waits["a"]) != 1 {
		t.Errorf("a wait: whole pass %v, waits %v", whole, waits)
	}
	reply.Nodes[0].Problems = []wire.Problem{{Reason: "NoRoom"}}
	if !w.recordReply(reply) {
		t.Error("a problem causes no pass")
	}
}

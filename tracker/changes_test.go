package tracker

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// during lets `between` handle the requests of action.
func (r *region) during(action func(), between func(http.ResponseWriter, *http.Request, http.Handler)) {
	tracker := r.handler.Load()
	r.handler.Store(new(http.Handler(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		between(w, req, *tracker)
	}))))
	defer r.handler.Store(tracker)
	action()
}

// costs checks the bytes in the bodies of all requests and answers of action.
func (r *region) costs(what string, limit int64, action func()) {
	r.t.Helper()
	var sum atomic.Int64
	r.during(action, func(w http.ResponseWriter, req *http.Request, tracker http.Handler) {
		answer := httptest.NewRecorder()
		tracker.ServeHTTP(answer, req)
		sum.Add(req.ContentLength + int64(answer.Body.Len()))
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	})
	if sum.Load() > limit {
		r.t.Errorf("%s: %d bytes, want at most %d", what, sum.Load(), limit)
	}
}

func loseAnswers(w http.ResponseWriter, req *http.Request, tracker http.Handler) {
	tracker.ServeHTTP(httptest.NewRecorder(), req)
	w.WriteHeader(http.StatusBadGateway)
}

// wholeAnswers makes the tracker answer polls with whole lists.
func wholeAnswers(w http.ResponseWriter, req *http.Request, tracker http.Handler) {
	req.URL.RawQuery = strings.Replace(req.URL.RawQuery, "base=", "unknown=", 1)
	tracker.ServeHTTP(w, req)
}

func numberedModel(k int) wire.DesiredModel {
	name := fmt.Sprintf("team.model-%04d", k)
	return wire.DesiredModel{
		Name: name, Reference: fmt.Sprintf("registry.example.com/%s@sha256:%064d", name, k),
		Namespace: "team", ObjectName: name, Labels: map[string]string{"group": fmt.Sprint(k % 3)},
	}
}

func readyReport(node string, models []wire.DesiredModel) wire.Progress {
	p := wire.Progress{Node: node}
	for _, m := range models {
		p.Models = append(p.Models, wire.ModelProgress{Name: m.Name, Reference: m.Reference, State: stateReady})
	}
	return p
}

func TestChangesAreShort(t *testing.T) {
	r, ctx := newRegion(t, Config{}), wait.Context(t)
	controller, node := r.client(), r.client()
	var set wire.Desired
	var nodes []string
	for i := range 2000 {
		set.Models, nodes = append(set.Models, numberedModel(i)), append(nodes, nodeName(i))
	}
	send := func() {
		for i := range 1000 {
			set.Models[i].Nodes = nodes
		}
		must(t, controller.SetDesired(ctx, set))
	}
	var got wire.DesiredReply
	poll := func() {
		var err error
		got, err = node.Desired(ctx, nodeName(0), got.Revision, 0)
		must(t, err)
	}
	r.costs("1,000 models with the same 2,000 nodes", 1<<20, send)
	poll()
	before := got.Revision
	set.PodImages = map[string][]string{nodeName(1): {"engine:1"}}
	r.costs("a Pod starts", 500, send)
	nodes = append(nodes, "new")
	r.costs("a node joins", 500, send)
	r.costs("a poll without a change", 200, poll)
	if got.Revision != before {
		t.Error("changes of other nodes end a long poll")
	}
	set.Models = append(set.Models, numberedModel(2000))
	r.costs("a model for no node", 500, send)
	r.costs("the poll after it", 250, poll)
	if len(got.Models) != 1000 || len(got.Images) != 2001 {
		t.Errorf("the node has %d models and %d images", len(got.Models), len(got.Images))
	}
}

func TestReportOfManyModels(t *testing.T) {
	r, ctx := newRegion(t, Config{}), wait.Context(t)
	var models []wire.DesiredModel
	for i := range 2000 {
		models = append(models, numberedModel(i))
	}
	node, p := r.client(), readyReport("a", models)
	for i := range p.Models {
		p.Models[i].Note = strings.Repeat("x", maxError)
	}
	send := func() { must(t, node.Report(ctx, p)) }
	r.during(send, func(w http.ResponseWriter, req *http.Request, tracker http.Handler) {
		if r.server.progress.count() > 0 {
			t.Error("a part of the report is visible")
		}
		tracker.ServeHTTP(w, req)
	})
	r.costs("the same report", 200, send)
	p.Models[1000].Bytes++
	r.costs("one model has changed", 2000, send)
	all, err := node.Progress(ctx)
	if err != nil || len(all) != 1 || !slices.Equal(all[0].Models, p.Models) {
		t.Errorf("the tracker has another report: %v", err)
	}
}

// Whatever happens in between, changes give the same result as whole messages to a new tracker.
func TestChangesEqualWholeMessages(t *testing.T) {
	if testing.Short() {
		t.Skip("its JSON is slow with the race detector: run make test")
	}
	type result struct {
		Node, Whole, Selected wire.DesiredReply
		Reports               []wire.Progress
	}
	random := rand.New(rand.NewPCG(3, 4))
	lists := [][]string{nil, {"a"}, {"b", "a"}, {"b", "c", "b"}}
	changing, whole := newRegion(t, Config{}), newRegion(t, Config{})
	c := changing.client()
	for round := range 150 {
		set := wire.Desired{PodImages: map[string][]string{"a": lists[random.IntN(4)]}}
		for k := range 8 {
			m := numberedModel(k)
			m.Nodes, m.Requested = lists[(k+random.IntN(5)/4)%4], lists[random.IntN(9)/8]
			if random.IntN(5) > 0 {
				set.Models = append(set.Models, m)
			}
			if random.IntN(5) == 0 {
				m.Nodes = lists[random.IntN(4)]
				set.Unfinished = append(set.Unfinished, m)
			}
		}
		p := readyReport("a", set.Models)
		p.Unused = lists[random.IntN(4)]
		exchange := func(c *client.Client) (got result, errs [6]error) {
			ctx := wait.Context(t)
			errs[0], errs[1] = c.SetDesired(ctx, set), c.Report(ctx, p)
			got.Node, errs[2] = c.Desired(ctx, "a", "", 0)
			got.Whole, errs[3] = c.Desired(ctx, "", "", 0)
			got.Selected, errs[4] = c.Selection(ctx, "team", "group=1", "", 0)
			got.Reports, errs[5] = c.Progress(ctx)
			return got, errs
		}
		switch random.IntN(8) {
		case 0:
			changing.restart()
		case 1:
			changing.during(func() { exchange(c) }, loseAnswers)
			continue
		case 2:
			changing.desire(numberedModel(99)) // by another controller
		}
		got, errs := exchange(c)
		var want result
		whole.restart()
		whole.during(func() { want, _ = exchange(whole.client()) }, wholeAnswers)
		diff := cmp.Diff(want, got, cmpopts.EquateEmpty(), cmpopts.IgnoreFields(wire.DesiredReply{}, "Epoch"))
		if diff != "" || errs != [6]error{} {
			t.Fatalf("round %d: %v\n%s", round, errs, diff)
		}
		clear(got.Node.Models) // callers own their replies
	}
}

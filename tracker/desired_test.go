package tracker

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// desire writes models as the desired set.
func (r *region) desire(models ...wire.DesiredModel) {
	r.t.Helper()
	if err := r.client().SetDesired(wait.Context(r.t), wire.Desired{Models: models}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *region) desired(node, revision string, hold time.Duration) wire.DesiredReply {
	r.t.Helper()
	reply, err := r.client().Desired(wait.Context(r.t), node, revision, hold)
	if err != nil {
		r.t.Fatal(err)
	}
	return reply
}

func TestDesired(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	if _, err := c.Desired(wait.Context(t), "a", "", 0); !errors.Is(err, client.ErrNoDesired) {
		t.Fatalf("error %v before a controller wrote, want ErrNoDesired", err)
	}
	everywhere := wire.DesiredModel{Name: "llm", Reference: "r.example/llm:1", Priority: 5, AllNodes: true}
	onA := wire.DesiredModel{Name: "embed", Reference: "r.example/embed:1", Nodes: []string{"b", "a", "b"}}
	nowhere := wire.DesiredModel{Name: "spare", Reference: "r.example/spare:1"}
	r.desire(everywhere, onA, nowhere)
	viewA := r.desired("a", "", 0)
	if got := []string{viewA.Models[0].Name, viewA.Models[1].Name}; !slices.Equal(got, []string{"embed", "llm"}) || viewA.Models[0].Nodes != nil {
		t.Fatalf("a sees %+v, want both models without nodes", viewA.Models)
	}
	viewC := r.desired("c", "", 0)
	if len(viewC.Models) != 1 || viewC.Models[0].Name != "llm" || viewC.Models[0].Priority != 5 {
		t.Fatalf("c sees %+v, want the model for all", viewC.Models)
	}
	if all := []string{wire.ImageID(onA.Reference), wire.ImageID(everywhere.Reference), wire.ImageID(nowhere.Reference)}; !slices.Equal(viewC.Images, all) {
		t.Fatalf("c sees the images %v, want those of the whole set: %v", viewC.Images, all)
	}
	whole := r.desired("", "", 0)
	if len(whole.Models) != 3 || !slices.Equal(whole.Models[0].Nodes, []string{"a", "b"}) {
		t.Fatalf("the whole set is %+v", whole.Models)
	}
	// The order of the models and a restart of the tracker do not change the revision.
	r.restart()
	onA.Nodes = []string{"a", "b"}
	r.desire(nowhere, onA, everywhere)
	for node, before := range map[string]wire.DesiredReply{"a": viewA, "c": viewC, "": whole} {
		if now := r.desired(node, "", 0); now.Revision != before.Revision || now.Epoch == before.Epoch {
			t.Errorf("view of %q after a restart: %+v, before: %+v, want another epoch only", node, now, before)
		}
	}
	r.desire()
	if reply := r.desired("a", viewA.Revision, time.Minute); len(reply.Models) != 0 || reply.Models == nil {
		t.Fatalf("empty set: %+v", reply)
	}
}

func TestLongPollEndsAtAChange(t *testing.T) {
	r := newRegion(t, Config{})
	llm := wire.DesiredModel{Name: "llm", Reference: "r.example/llm:1", Nodes: []string{"a"}}
	first := make(chan wire.DesiredReply, 1)
	go func() { // starts before a controller has written a set
		reply, err := r.client().Desired(wait.Context(t), "a", "", time.Minute)
		if err != nil {
			t.Error(err)
		}
		first <- reply
	}()
	other := wire.DesiredModel{Name: "other", Reference: "r.example/other:1"}
	r.desire(llm, other)
	had := wait.Receive(t, "the first answer", first)
	if len(had.Models) != 1 {
		t.Fatalf("woken with %+v", had)
	}
	next := make(chan wire.DesiredReply, 1)
	go func() {
		reply, err := r.client().Desired(wait.Context(t), "a", had.Revision, time.Minute)
		if err != nil {
			t.Error(err)
		}
		next <- reply
	}()
	// A change for other nodes does not end the long poll of a. A change for a does.
	other.Nodes = []string{"b"}
	r.desire(llm, other)
	llm.Reference = "r.example/llm:2"
	r.desire(llm, other)
	reply := wait.Receive(t, "the next answer", next)
	if len(reply.Models) != 1 || reply.Models[0].Reference != llm.Reference {
		t.Fatalf("woken with %+v, want the new reference", reply)
	}
	// So does an image that enters or leaves the cluster, because a may have to vouch for it.
	r.desire(llm)
	now, err := r.client().Desired(wait.Context(t), "a", reply.Revision, 0)
	if err != nil || now.Revision == reply.Revision || len(now.Images) != 1 {
		t.Fatalf("after an image has left: %+v, %v", now, err)
	}
}

// The handlers run in virtual time.
func TestLongPollWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Config{})
		if err != nil {
			t.Fatal(err)
		}
		set, err := setOf("", wire.Desired{Models: []wire.DesiredModel{{Name: "m", Reference: "r", AllNodes: true}}})
		if err != nil {
			t.Fatal(err)
		}
		view := newView([]*desiredSet{set}, "a", caller{}).reply("")
		poll := func(ctx context.Context, query string) (int, int, time.Duration) {
			begun := time.Now()
			w := httptest.NewRecorder()
			s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, wire.DesiredPath+"?node=a&"+query, nil))
			return w.Code, w.Body.Len(), time.Since(begun)
		}
		if code, _, took := poll(t.Context(), "wait=10s"); code != http.StatusNoContent || took != 10*time.Second {
			t.Errorf("without a set: %d after %v, want 204 after 10s", code, took)
		}
		if changed, err := s.desired.replace(set, time.Now()); !changed || err != nil {
			t.Fatal(changed, err)
		}
		if code, _, took := poll(t.Context(), "wait=10s"); code != http.StatusOK || took != 0 {
			t.Errorf("with another revision: %d after %v, want 200 at once", code, took)
		}
		if code, _, took := poll(t.Context(), "wait=10s&revision="+view.Revision); code != http.StatusOK || took != 10*time.Second {
			t.Errorf("with the same revision: %d after %v, want 200 after 10s", code, took)
		}
		if code, _, took := poll(t.Context(), "wait=24h&revision="+view.Revision); code != http.StatusOK || took != wire.MaxWait {
			t.Errorf("with a long wait: %d after %v, want 200 after %v", code, took, wire.MaxWait)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, n, took := poll(ctx, "wait=10s&revision="+view.Revision); n != 0 || took != time.Second {
			t.Errorf("cancelled: %d bytes after %v, want nothing after 1s", n, took)
		}
	})
}

// The client cancels a long poll. goleak detects if the handler does not end.
func TestCancelledLongPoll(t *testing.T) {
	arrived := make(chan struct{})
	r := newRegion(t, Config{Now: func() time.Time { // is called when the tracker has received the long poll
		select {
		case arrived <- struct{}{}:
		default:
		}
		return time.Now()
	}})
	ctx, cancel := context.WithCancel(wait.Context(t))
	go func() {
		<-arrived
		cancel()
	}()
	if _, err := r.client().Desired(ctx, "a", "", time.Minute); !errors.Is(err, context.Canceled) {
		t.Fatalf("error %v, want the cancellation", err)
	}
}

package mirror

import (
	"bytes"
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// pushTable pushes a layer, its hash layer, and a file table that lists them. Only their names are right.
func (r *rig) pushTable() (table digest.Digest, l model.Layer) {
	r.t.Helper()
	planned, _, err := model.PlanLayers([]model.File{{Path: "weights", Size: 100}})
	if err != nil {
		r.t.Fatal(err)
	}
	l = planned[0]
	l.Digest, _ = r.push(int(l.Size))
	l.Hashes, _ = r.push(32)
	l.Files[0].SHA256, l.Root = l.Digest, model.Hash{1}
	raw, err := json.Marshal([]model.Layer{l})
	if err != nil {
		r.t.Fatal(err)
	}
	desc := content.NewDescriptorFromBytes(model.MediaTypeFileTable, raw)
	if err := r.open(repoName).Push(wait.Context(r.t), desc, bytes.NewReader(raw)); err != nil {
		r.t.Fatal(err)
	}
	return desc.Digest, l
}

func unfinishedSet(table digest.Digest, login *wire.Login) wire.DesiredReply {
	return wire.DesiredReply{Unfinished: []wire.DesiredModel{
		{Name: "m", Cluster: "one", Reference: "reg.example.com/" + repoName + "@" + table.String(), Login: login},
	}}
}

// TestWhoReadsUnfinishedModels: only the cluster's nodes do, only what the table lists, and only while the registry agrees.
func TestWhoReadsUnfinishedModels(t *testing.T) {
	const node = "cluster/one/node/n1"
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) { c.Tracker, c.Identify = tracker, identify })
	table, layer := r.pushTable()
	other, _ := r.push(100)
	r.private(func(_ *http.Request, a string) bool { return a == basic("alice", "secret") })
	set := unfinishedSet(table, &wire.Login{Username: "alice", Password: "secret"})
	expect := func(what, who string, d digest.Digest, want int) {
		t.Helper()
		tracker.reply(t, set) // before a refusal, the mirror asks again, and gets an empty set
		if got := r.get(blobPath(d), asHeader, who); got.status != want {
			t.Errorf("%s: %d %s, want %d", what, got.status, got.body, want)
		}
	}
	for _, d := range []digest.Digest{layer.Digest, layer.Hashes, table} {
		expect("a part of the model", node, d, http.StatusOK)
		expect("a node of another cluster", "cluster/two/node/n1", d, http.StatusForbidden)
	}
	expect("another blob of the repository", node, other, http.StatusForbidden)

	listed := set
	set = wire.DesiredReply{}
	expect("after the packing has failed", node, layer.Digest, http.StatusForbidden)
	set = listed
	expect("in its next try", node, layer.Digest, http.StatusOK)
	r.private(func(*http.Request, string) bool { return false })
	r.forgetAnswers()
	expect("after the registry has withdrawn the login", node, layer.Digest, http.StatusForbidden)
}

// TestAbandonedLayersAreDropped: of the prefetched layers, only those of a finished model stay.
func TestAbandonedLayersAreDropped(t *testing.T) {
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) { c.Tracker = tracker })
	table, abandoned := r.pushTable()
	finished, _ := r.push(100)
	r.pushImage("v1", finished)
	for d, size := range map[digest.Digest]int64{abandoned.Digest: abandoned.Size, finished: 100} {
		if status, body := r.prefetch("", requestFor(d, size, size)); status != http.StatusNoContent {
			t.Fatal(status, body)
		}
		r.get(blobPath(d)) // otherwise it counts as busy for a minute
	}
	age := func() {
		p := &r.mirror.prefetched
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, layers := range p.byRepo {
			layers.last = time.Now().Add(-abandonedAfter)
		}
	}
	age()
	tracker.reply(t, unfinishedSet(table, nil))
	tracker.say(t, "reg.example.com/"+repoName+":v1")
	if !r.kept(abandoned.Digest) {
		t.Fatal("a layer is dropped during a long packing, or right after it")
	}
	age()
	tracker.say(t, "reg.example.com/"+repoName+":v1")
	if r.kept(abandoned.Digest) || !r.kept(finished) {
		t.Errorf("the abandoned layer is kept: %t, the finished one: %t", r.kept(abandoned.Digest), r.kept(finished))
	}
}

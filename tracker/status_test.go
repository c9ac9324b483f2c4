package tracker

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

func status(t *testing.T, c *client.Client, after int64, hold time.Duration) wire.StatusReply {
	t.Helper()
	reply, err := c.Status(wait.Context(t), after, hold)
	if err != nil {
		t.Fatal(err)
	}
	return reply
}

func TestStatus(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	if _, err := c.Status(wait.Context(t), 0, 0); !errors.Is(err, client.ErrNoDesired) {
		t.Fatalf("error %v before a controller wrote, want ErrNoDesired", err)
	}
	m := wire.DesiredModel{Name: "m", Reference: "r.example/m:1", Nodes: []string{"a", "b", "c", "d", "away"}, Tier: wire.TierMemory}
	r.desire(m, wire.DesiredModel{Name: "other", Reference: "r.example/other:1"})
	r.clock.advance(allReportedAfter)
	r.report("a", wire.ModelProgress{State: stateReady, Bytes: 100, InMemoryBytes: 100})
	r.report("b", wire.ModelProgress{State: stateReady, Bytes: 100, InMemoryBytes: 50})
	r.report("c", wire.ModelProgress{State: stateFailed, Error: "disk full"})
	r.report("pod", wire.ModelProgress{State: stateReady, Bytes: 100, InMemoryBytes: 100}) // has the model, but should not preload it
	r.report("mirror", wire.ModelProgress{State: stateFailed, Error: "login refused"})
	slow := wire.Progress{Node: "d", Throttled: "Pods wait for the CPU", Models: []wire.ModelProgress{{Name: "m", Reference: m.Reference, State: "Fetching", Total: 100}}}
	for _, bytes := range []int64{0, 50} {
		slow.Models[0].Bytes = bytes
		if err := c.Report(wait.Context(t), slow); err != nil {
			t.Fatal(err)
		}
		r.clock.advance(10 * time.Second)
	}
	first := status(t, c, 0, 0)
	if !first.Settled || len(first.Models) != 2 {
		t.Fatalf("%+v", first)
	}
	got := first.Models[0]
	if got.Name != "m" {
		got = first.Models[1]
	}
	if got.Wanted != 4 || got.OnDisk != 2 || got.InMemory != 1 || got.Failed != 1 || got.Throttled != 1 {
		t.Errorf("counts are %+v", got)
	}
	if got.Failures[0] != (wire.NodeNote{Node: "c", Message: "disk full"}) || got.ThrottledNodes[0] != (wire.NodeNote{Node: "d", Message: "Pods wait for the CPU"}) {
		t.Errorf("notes are %+v", got)
	}
	if got.MirrorState != stateFailed || got.MirrorError != "login refused" {
		t.Errorf("the mirror says %s %s", got.MirrorState, got.MirrorError)
	}
	if want := r.clock.Now().Add(10 * time.Second); !got.ReadyAt.Equal(want) { // 50 bytes took 10 s, and 50 are left
		t.Errorf("expected at %s, want %s", got.ReadyAt, want)
	}
	holders, err := c.Holders(wait.Context(t), "m")
	if err != nil || fmt.Sprint(holders) != "{[a pod] [b]}" {
		t.Errorf("holders are %v, %v", holders, err)
	}

	r.report("a", wire.ModelProgress{State: stateReady, Bytes: 100, InMemoryBytes: 100}) // an equal report
	if again := status(t, c, first.Revision, 0); len(again.Models) != 0 || again.Revision != first.Revision {
		t.Errorf("without news: %+v", again)
	}
	woken := make(chan wire.StatusReply, 1)
	go func() {
		reply, err := r.client().Status(wait.Context(t), first.Revision, time.Minute)
		if err != nil {
			t.Error(err)
		}
		woken <- reply
	}()
	r.report("mirror", wire.ModelProgress{State: stateReady})
	// That client had no epoch, so it got everything. This one gets only the change.
	if reply := wait.Receive(t, "the long poll returns", woken); len(reply.Models) == 0 {
		t.Errorf("woken with %+v", reply)
	}
	if reply := status(t, c, first.Revision, time.Minute); len(reply.Models) != 1 || reply.Models[0].MirrorState != stateReady || reply.Models[0].MirrorError != "" {
		t.Errorf("after the mirror could read it: %+v", reply)
	}

	r.restart()
	r.desire(m)
	reply := status(t, c, first.Revision, 0)
	if len(reply.Models) != 1 || reply.Settled {
		t.Errorf("after a restart: %+v", reply)
	}
	if holders, err := c.Holders(wait.Context(t), "m"); err == nil || client.IsNotFound(err) {
		t.Errorf("before the nodes have reported, the holders are %v, %v", holders, err)
	}
	r.clock.advance(allReportedAfter)
	if settled := status(t, c, reply.Revision, time.Minute); !settled.Settled {
		t.Errorf("later: %+v", settled)
	}
}

// The controller learns once about a problem of a node, and once that it is solved.
func TestProblemsOfNodes(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	r.desire()
	report := func(problems ...wire.Problem) {
		t.Helper()
		if err := c.Report(wait.Context(t), wire.Progress{Node: "a", Problems: problems}); err != nil {
			t.Fatal(err)
		}
	}
	report(wire.Problem{Reason: "ContainerdConfig"})
	first := status(t, c, 0, 0)
	report()
	second := status(t, c, first.Revision, 0)
	if len(first.Nodes) != 1 || len(first.Nodes[0].Problems) != 1 || len(second.Nodes) != 1 || len(second.Nodes[0].Problems) != 0 {
		t.Errorf("first %+v, then %+v", first, second)
	}
}

// With 5,000 nodes, no answer to a controller exceeds 1 MiB, and the answers together contain everything.
func TestLargeCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("its JSON is slow with the race detector: run make test")
	}
	const nodes, models = 5000, 100
	r := newRegion(t, Config{})
	set := wire.Desired{}
	for k := range models {
		m := wire.DesiredModel{Name: fmt.Sprintf("default.model-%03d", k), Reference: fmt.Sprintf("r.example/model-%03d@%s", k, strings.Repeat("f", 64))}
		for i := range nodes {
			m.Nodes = append(m.Nodes, nodeName(i))
		}
		set.Models = append(set.Models, m)
	}
	if err := r.client().SetDesired(wait.Context(t), set); err != nil {
		t.Fatal(err)
	}
	r.clock.advance(allReportedAfter)
	long := strings.Repeat("the disk is full, and more to say about it; ", 30)
	for i := range nodes {
		p := wire.Progress{Node: nodeName(i), Throttled: "Pods wait for the CPU", Problems: []wire.Problem{{Reason: "ContainerdConfig", Message: long[:200]}}}
		for k, m := range set.Models {
			progress := wire.ModelProgress{Name: m.Name, Reference: m.Reference, State: stateReady, Total: 1, Bytes: 1, InMemoryBytes: int64(i % 2)}
			if (i+k)%10 == 0 {
				progress.State, progress.Error = stateFailed, long
			}
			p.Models = append(p.Models, progress)
		}
		if _, ok := r.server.progress.add(&report{Progress: p, at: r.clock.Now()}, nodes); !ok {
			t.Fatal("too many nodes")
		}
	}
	fetch := func(path string) string {
		t.Helper()
		req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, r.url+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != http.StatusOK || len(body) > wire.MaxAnswer {
			t.Fatalf("%s: %s, %d bytes, %v", path, resp.Status, len(body), err)
		}
		return string(body)
	}
	t.Logf("the nodes that have a model: %d bytes", len(fetch(wire.HoldersPath+"?name=default.model-001")))
	c := r.client()
	foundModels, foundNodes := map[string]bool{}, map[string]bool{}
	for after, calls := int64(0), 1; ; calls++ {
		size := len(fetch(fmt.Sprintf("%s?after=%d&epoch=%s", wire.StatusPath, after, r.server.epoch)))
		reply := status(t, c, after, 0)
		if len(reply.Models)+len(reply.Nodes) == 0 {
			break
		}
		t.Logf("answer %d: %d bytes", calls, size)
		for _, m := range reply.Models {
			foundModels[m.Name] = true
			if m.Wanted != nodes || m.Failed != nodes/10 || len(m.Failures) != wire.MaxNotes {
				t.Fatalf("%+v", m)
			}
		}
		for _, n := range reply.Nodes {
			foundNodes[n.Node] = true
		}
		after = reply.Revision
	}
	if len(foundModels) != models || len(foundNodes) != nodes {
		t.Errorf("the answers contain %d models and %d nodes", len(foundModels), len(foundNodes))
	}
}

func nodeName(i int) string { return fmt.Sprintf("cn-hangzhou.10.%d.%d.%d", i/65536, i/256%256, i%256) }

// The layers of a model with small files are much larger than the files.
func TestSmallFilesCountAsInMemory(t *testing.T) {
	for inMemory, want := range map[int64]bool{-1: false, 50: false, 60: true} {
		if got := isInMemory(&wire.ModelProgress{State: stateReady, Total: 100, FileBytes: 60, InMemoryBytes: inMemory}); got != want {
			t.Errorf("with %d of 60 bytes: %t", inMemory, got)
		}
	}
}

// A mirror that has never reported, or does not report any more, cannot read an image. Time alone changes the status.
func TestMissingMirror(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	r.desire(wire.DesiredModel{Name: "m", Reference: "r.example/m:1"})
	check := func(when string, want wire.RegionStatus, state string) {
		t.Helper()
		got := status(t, c, 0, 0)
		if *got.Region != want || got.Models[0].MirrorState != state {
			t.Errorf("%s: %+v, %+v", when, *got.Region, got.Models[0])
		}
	}
	check("at the start", wire.RegionStatus{}, "")
	r.clock.advance(mirrorSilentAfter + time.Second)
	check("none has ever reported", wire.RegionStatus{NoMirror: true}, stateFailed)
	for range 2 { // the second report is equal to the first
		r.report("mirror", wire.ModelProgress{State: stateReady})
		check("it reports", wire.RegionStatus{Mirrors: 1}, stateReady)
		r.clock.advance(mirrorSilentAfter)
		check("it restarts", wire.RegionStatus{Mirrors: 1}, stateReady)
		r.clock.advance(time.Second)
		check("it is lost", wire.RegionStatus{NoMirror: true}, stateFailed)
	}
	r.report("mirror/other", wire.ModelProgress{State: stateFailed})
	check("only the lost mirror could read the image", wire.RegionStatus{Mirrors: 1}, stateFailed)
}

// Full mirrors and isolated nodes wake the controller, and count only while they report the problem.
func TestProblemsOfTheRegion(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	r.desire()
	report := func(node, reason string) {
		t.Helper()
		if err := c.Report(wait.Context(t), wire.Progress{Node: node, Problems: []wire.Problem{{Reason: reason, Message: "of " + node}}}); err != nil {
			t.Fatal(err)
		}
	}
	report("mirror/a", "")
	report("c", wire.ProblemPeersUnreachable)
	report("b", wire.ProblemPeersUnreachable)
	report("a", wire.ProblemMirrorFull) // a node cannot speak for a mirror
	before := status(t, c, 0, 0)
	report("mirror/b", wire.ProblemMirrorFull)
	got := status(t, c, before.Revision, 0)
	want := wire.RegionStatus{
		Mirrors:       2,
		FullMirrors:   wire.Reporters{Count: 1, First: wire.NodeNote{Node: "mirror/b", Message: "of mirror/b"}},
		IsolatedNodes: wire.Reporters{Count: 2, First: wire.NodeNote{Node: "b", Message: "of b"}},
	}
	if *got.Region != want || got.Revision == before.Revision {
		t.Errorf("revision %d after %d: %+v", got.Revision, before.Revision, *got.Region)
	}
	r.clock.advance(silentAfter + time.Second)
	report("mirror/b", "")
	if got := status(t, c, got.Revision, 0); *got.Region != (wire.RegionStatus{Mirrors: 2}) {
		t.Errorf("when it is over: %+v", *got.Region)
	}
}

// A node whose peer is down does not count as having the model, except during a short restart.
func TestSilentNode(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	r.desire(wire.DesiredModel{Name: "m", Reference: "r.example/m:1", Nodes: []string{"a"}})
	check := func(when string, onDisk, silent, fetching int32) {
		t.Helper()
		if m := status(t, c, 0, 0).Models[0]; m.Wanted != 1 || m.OnDisk != onDisk || m.Silent != silent || m.Fetching != fetching {
			t.Errorf("%s: %+v", when, m)
		}
		revision := status(t, c, 0, 0).Models[0].HoldersRevision
		if holders, err := c.Holders(wait.Context(t), "m"); err != nil || len(holders.OnDisk)+len(holders.InMemory) != int(onDisk) || (revision == "") != (onDisk == 0) {
			t.Errorf("%s: the holders are %v of revision %q, %v", when, holders, revision, err)
		}
	}
	r.report("a", wire.ModelProgress{State: stateReady})
	r.report("pod", wire.ModelProgress{State: "Fetching"})
	r.clock.advance(silentAfter)
	check("it restarts", 1, 0, 1)
	r.clock.advance(time.Second)
	check("it is down", 0, 1, 0)
	r.report("a", wire.ModelProgress{State: stateReady})
	check("it is back", 1, 0, 0)
}

// A node that is stuck has failed, whatever its state is. The Pods that it names end when it stops reporting.
func TestStuckNode(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	m := wire.DesiredModel{Name: "m", Reference: "r.example/m:1", Nodes: []string{"a"}}
	r.desire(m)
	r.clock.advance(allReportedAfter)
	message := strings.Repeat("cause ", 100) + "remedy"
	problems := []wire.Problem{{Reason: "ImageDamaged", Model: "m", Pods: strings.Repeat("ns/pod,", 1000) + "ns/last"}, {Reason: "OfTheNode"}}
	if err := c.Report(wait.Context(t), wire.Progress{Node: "a", Problems: problems, Models: []wire.ModelProgress{
		{Name: m.Name, Reference: m.Reference, State: "Fetching", Stuck: "ImageDamaged", Error: message},
	}}); err != nil {
		t.Fatal(err)
	}
	reply := status(t, c, 0, 0)
	if got := reply.Models[0]; got.Failed != 1 || got.Fetching != 0 || got.Failures[0] != (wire.NodeNote{Node: "a", Message: message, Reason: "ImageDamaged"}) {
		t.Errorf("the status is %+v", got)
	}
	if pods := reply.Nodes[0].Problems[0].Pods; len(pods) > maxPodNames || !strings.HasSuffix(pods, ",ns/pod") {
		t.Errorf("the Pods are %s", pods)
	}
	if nodes, err := c.Nodes(wait.Context(t)); err != nil || nodes.Nodes[0].Places != "F" {
		t.Errorf("the nodes are %+v, %v", nodes, err)
	}
	r.clock.advance(silentAfter + time.Second)
	if left := status(t, c, reply.Revision, 0).Nodes[0].Problems; len(left) != 1 || left[0].Reason != "OfTheNode" {
		t.Errorf("a silent node has the problems %+v", left)
	}
}

// TestNodesBesideThePreload: a requested node is told to fetch a model, and a node with an unused copy holds it. Neither
// counts as preloading it.
func TestNodesBesideThePreload(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	m := wire.DesiredModel{Name: "m", Reference: "r.example/m:1", Nodes: []string{"a"}, Requested: []string{"b", "a"}}
	r.desire(m)
	r.clock.advance(allReportedAfter)
	for _, node := range []string{"a", "b"} {
		if models := r.desired(node, "", 0).Models; len(models) != 1 || models[0].Requested != nil {
			t.Errorf("%s should have %+v", node, models)
		}
	}
	r.report("a", wire.ModelProgress{State: stateReady, Bytes: 100, SecondCopy: "other mounts"})
	r.report("b", wire.ModelProgress{State: stateFailed, Error: "disk full"})
	before := status(t, c, 0, 0).Models[0]
	if got := fmt.Sprint(before.Wanted, before.Failed, before.FailedRequests, before.SecondCopies); got != "1 0 [{b disk full }] {1 {a other mounts }}" {
		t.Errorf("the status is %s", got)
	}
	if err := c.Report(wait.Context(t), wire.Progress{Node: "c", Unused: []string{wire.ImageID(m.Reference), "another"}}); err != nil {
		t.Fatal(err)
	}
	r.clock.advance(time.Second)
	if after := status(t, c, 0, 0).Models[0]; after.HoldersRevision == before.HoldersRevision || after.OnDisk != 1 {
		t.Errorf("with an unused copy: %+v", after)
	}
	if holders, err := c.Holders(wait.Context(t), "m"); err != nil || fmt.Sprint(holders) != "{[] [a c]}" {
		t.Errorf("holders are %v, %v", holders, err)
	}
}

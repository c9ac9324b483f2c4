package nodeview

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/tracker/wire"
)

func example() Fleet {
	return Fleet{Version: "v1", Clusters: []Cluster{
		{Name: "east", NodesReply: wire.NodesReply{
			Settled: true, Models: []wire.ModelUse{{Name: "default.m", Bytes: 4 << 30}, {Name: "team.other"}},
			Nodes: []wire.NodeState{
				{Name: "a", Places: "M-"},
				{Name: "b", Places: "AD", Throttled: "Pods wait for the CPU", Transfers: []wire.Transfer{
					{Bytes: 1 << 30, Total: 4 << 30, PeerBytes: 3, RegistryBytes: 1, BytesPerSecond: 20 << 20, SecondsLeft: 154},
				}},
				{Name: "c", Places: "F-", Transfers: []wire.Transfer{{Total: 4 << 30, Error: "no\x1b[2J room"}}},
				{Name: "d", Places: "-M"},
				{Name: "e", Places: "?-", Silent: true},
			},
		}},
		{Name: "west", Error: "it does not answer"},
	}}
}

func TestNodesOf(t *testing.T) {
	d := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "m"}}
	d.Status.Clusters = []v1alpha1.ClusterStatus{{Name: "east", Replica: "default.m"}, {Name: "west", Replica: "default.m"}}
	const want = `NODE  CLUSTER  STATE      BYTES         RATE     LEFT   HOLDERS                 MESSAGE
a     east     in memory  4GiB of 4GiB  -        -      -
b     east     arriving   1GiB of 4GiB  20MiB/s  2m34s  1 node, 75% from peers  slowed down: Pods wait for the CPU
c     east     failed     0B of 4GiB    -        -      -                       no [2J room
e     east     unknown    -             -        -      -                       ` + Silence + `
Nodes of cluster west may be missing: it does not answer
It is not Ready: shoal explain m -n default says why.
`
	var text, raw strings.Builder
	nodes := example().NodesOf(d)
	if err := errors.Join(nodes.Print(&text, false), nodes.Print(&raw, true)); err != nil || text.String() != want {
		t.Errorf("%v\n%s\nwant\n%s", err, &text, want)
	}
	const b = `{"cluster":"east","node":"b","state":"arriving","bytes":1073741824,"total":4294967296,"bytesPerSecond":20971520,"secondsLeft":154,`
	if !strings.Contains(raw.String(), b) || !strings.Contains(raw.String(), `"incomplete":[{"cluster":"west"`) {
		t.Error(raw.String())
	}
}

func TestSizeOfUnusedCopy(t *testing.T) {
	d := &v1alpha1.ModelDistribution{}
	d.Status.Bytes, d.Status.Clusters = 7, []v1alpha1.ClusterStatus{{Name: "east", Replica: "team.other"}}
	if got := example().NodesOf(d).Nodes[0]; got.State != "on disk" || got.Bytes != 7 || got.Total != 7 {
		t.Errorf("%+v", got)
	}
}

// useAll calls everything that indexes the lists of an answer.
func useAll(raw []byte) bool {
	fleet, err := Parse(raw)
	fleet.Uses()
	fleet.Nodes()
	for _, c := range fleet.Clusters {
		for i := range c.Nodes {
			c.RoomLeft(&c.Nodes[i])
		}
		c.Problems()
		for _, n := range c.Nodes {
			fleet.ModelsOn(n.Name, nil)
		}
		_ = ModelNodes{Nodes: c.Copies(func(string, wire.Place) bool { return true })}.Print(io.Discard, false)
	}
	return err == nil
}

func FuzzParse(f *testing.F) {
	raw, _ := json.Marshal(example())
	f.Add(raw)
	f.Fuzz(func(_ *testing.T, raw []byte) { useAll(raw) })
}

// TestParseChecksIndexes: an answer is accepted exactly if its lists fit each other.
func TestParseChecksIndexes(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		fleet := example()
		places, model := random.IntN(4), random.IntN(5)-1
		fleet.Clusters[0].Nodes[1].Places, fleet.Clusters[0].Nodes[1].Transfers[0].Model = strings.Repeat("A", places), model
		if raw, _ := json.Marshal(fleet); useAll(raw) != (places == 2 && model >= 0 && model < 2) {
			t.Fatalf("wrong result for %s", raw)
		}
	}
	if useAll([]byte(`{"kind":"Status"}`)) {
		t.Error("the answer of another server counts as an empty fleet")
	}
}

func TestReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads int
		r := &Reused[int]{Timeout: time.Minute, Read: func(ctx context.Context) (int, time.Duration) {
			if ctx.Err() != nil {
				t.Error("a caller that has gone ends the read of others")
			}
			reads++
			return reads, time.Second
		}}
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for _, want := range []int{1, 1, 2, 2, 3} {
			if got := r.Get(gone); got != want {
				t.Errorf("read %d, want %d", got, want)
			}
			time.Sleep(600 * time.Millisecond)
		}
	})
}

package nodeview

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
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
	for _, c := range fleet.Clusters {
		for i := range c.Nodes {
			c.RoomLeft(&c.Nodes[i])
		}
		c.Problems()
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

// reviewer takes a token for the name of its owner and its audience.
type reviewer struct{}

func (reviewer) Create(_ context.Context, r *authenticationv1.TokenReview, _ metav1.CreateOptions) (*authenticationv1.TokenReview, error) {
	user, audience, _ := strings.Cut(r.Spec.Token, " ")
	r.Status = authenticationv1.TokenReviewStatus{Authenticated: true, Audiences: []string{audience}, User: authenticationv1.UserInfo{Username: user}}
	return r, nil
}

// engine is a hub that has no connections.
type engine struct{}

func (engine) List() []clusters.Cluster                { return []clusters.Cluster{{Name: "far"}, {Name: "own"}} }
func (engine) Connection(string) (*rest.Config, error) { return nil, clusters.ErrIndirect }

// TestOnlyViewersSeeNodes checks the Server's decisions. TestPage of package e2e has real tokens.
func TestOnlyViewersSeeNodes(t *testing.T) {
	problems := []wire.Problem{{Reason: "ContainerdConfig", ContainerdBefore: "2.0"}, {Reason: "DriverMissing"}}
	s := &Server{
		Tokens: reviewer{}, Namespace: "ns", Cluster: "own", Version: "v1", Members: engine{},
		Runtime: func(context.Context, string) string { return "containerd://2.1.0" },
		Own: &Reused[Cluster]{Read: func(context.Context) (Cluster, time.Duration) {
			return Cluster{NodesReply: wire.NodesReply{Nodes: []wire.NodeState{{Name: "n", Problems: problems}}}}, 0
		}},
	}
	get := func(token, query string) *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, Path+query, nil)
		r.Header.Set(tokenHeader, token)
		s.ServeHTTP(w, r)
		return w
	}
	const viewer = "system:serviceaccount:ns:shoal-viewer "
	for _, token := range []string{"", viewer + "shoal.dev", "system:serviceaccount:other:shoal-viewer " + audience, "admin " + audience} {
		if w := get(token, ""); w.Code != http.StatusUnauthorized {
			t.Errorf("%q gets %d: %s", token, w.Code, w.Body)
		}
	}
	fleet, err := Parse(get(viewer+audience, "").Body.Bytes())
	if err != nil || len(fleet.Clusters) != 2 || !fleet.Clusters[0].Indirect || !fleet.Clusters[1].Own {
		t.Fatalf("%+v, %v", fleet, err)
	}
	if got := fleet.Clusters[1].Problems(); len(got) != 1 || got[0].Reason != "DriverMissing" {
		t.Errorf("the problems of containerd 2.1 are %+v", got)
	}
	if fleet, err = Parse(get(viewer+audience, "?own=true").Body.Bytes()); err != nil || len(fleet.Clusters) != 1 {
		t.Errorf("another hub gets %+v, %v", fleet, err)
	}
}

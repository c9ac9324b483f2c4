package tracker

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// shared is a tracker for several clusters. Each client has its own certificate.
type shared struct {
	t      *testing.T
	ca     *authority
	clock  *clock
	server *Server
	url    string
}

func newShared(t *testing.T) *shared {
	t.Helper()
	s := &shared{t: t, ca: newAuthority(t), clock: newClock()}
	var err error
	if s.server, err = New(Config{Identify: certs.From, Now: s.clock.Now, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	web := httptest.NewUnstartedServer(s.server.Handler())
	web.TLS = s.ca.issue("tracker").Server()
	web.StartTLS()
	t.Cleanup(web.Close)
	s.url = web.URL
	return s
}

func (s *shared) as(identity string) *client.Client {
	s.t.Helper()
	c, err := client.New(client.Config{URL: s.url, TLS: s.ca.issue(identity).Client(certs.Tracker), Timeout: wait.Patience})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(c.Close)
	return c
}

// desire writes a desired set with one model for node n1.
func (s *shared) desire(controller, model string) {
	s.t.Helper()
	err := s.as(controller).SetDesired(wait.Context(s.t), wire.Desired{Models: []wire.DesiredModel{
		{Name: model, Reference: "reg.example.com/" + model + ":1", Nodes: []string{"n1"}},
	}, Registries: []string{model + ".example.com", "reg.example.com"}})
	if err != nil {
		s.t.Fatal(err)
	}
}

// sees returns the models that a client gets, as CLUSTER/MODEL.
func (s *shared) sees(identity, node string) (models []string, reply wire.DesiredReply) {
	s.t.Helper()
	reply, err := s.as(identity).Desired(wait.Context(s.t), node, "", 0)
	if err != nil && !errors.Is(err, client.ErrNoDesired) {
		s.t.Fatal(err)
	}
	for _, m := range reply.Models {
		models = append(models, m.Cluster+"/"+m.Name)
	}
	return models, reply
}

func TestDesiredSetsAreSeparate(t *testing.T) {
	s := newShared(t)
	s.desire("cluster/beijing-1/controller", "qwen")
	if got, _ := s.sees("cluster/beijing-2/node/n1", "n1"); got != nil {
		t.Errorf("before its own controller wrote, a node sees %v", got)
	}
	s.desire("cluster/beijing-2/controller", "llama")
	s.desire("controller", "bare")
	all := []string{"/bare", "beijing-1/qwen", "beijing-2/llama"}
	tests := []struct {
		identity, node string
		want           []string
	}{
		{"cluster/beijing-1/node/n1", "n1", []string{"beijing-1/qwen"}},
		{"cluster/beijing-2/node/n1", "n1", []string{"beijing-2/llama"}},
		{"cluster/beijing-2/node/n2", "n2", nil},
		{"node/n1", "n1", []string{"/bare"}},
		{"cluster/beijing-1/controller", "", []string{"beijing-1/qwen"}},
		{"cluster/beijing-1/client", "", []string{"beijing-1/qwen"}},
		{"client", "", all},
		{"mirror", "", all},
		{"cluster/beijing-1/mirror", "", all},
	}
	for _, tt := range tests {
		if got, _ := s.sees(tt.identity, tt.node); !slices.Equal(got, tt.want) {
			t.Errorf("%s sees %v, want %v", tt.identity, got, tt.want)
		}
	}

	// A change in another cluster does not affect a node. A mirror learns about it.
	_, node := s.sees("cluster/beijing-1/node/n1", "n1")
	_, mirror := s.sees("mirror", "")
	s.desire("cluster/beijing-2/controller", "llama-2")
	if _, now := s.sees("cluster/beijing-1/node/n1", "n1"); now.Revision != node.Revision {
		t.Error("the other cluster's models change a node's revision")
	}
	_, now := s.sees("mirror", "")
	if now.Revision == mirror.Revision {
		t.Error("a mirror is not told that a cluster's models changed")
	}
	want := map[string][]string{
		"":          {"bare.example.com", "reg.example.com"},
		"beijing-1": {"qwen.example.com", "reg.example.com"},
		"beijing-2": {"llama-2.example.com", "reg.example.com"},
	}
	if !maps.EqualFunc(now.Registries, want, slices.Equal) {
		t.Errorf("a mirror may read %v, want %v", now.Registries, want)
	}
}

// A restarted tracker does not know all clusters yet, so a mirror must not rely on the list. The set of a removed cluster expires.
func TestNewAndRemovedClusters(t *testing.T) {
	s := newShared(t)
	s.desire("cluster/beijing-1/controller", "qwen")
	s.desire("controller", "bare")
	if _, reply := s.sees("mirror", ""); !reply.Partial {
		t.Error("a restarted tracker claims to know all clusters")
	}
	if _, reply := s.sees("cluster/beijing-1/node/n1", "n1"); reply.Partial {
		t.Error("a node's own set is marked as partial")
	}
	s.clock.advance(keepDesired - time.Minute)
	if _, reply := s.sees("mirror", ""); !reply.Partial {
		t.Error("after a restart of the tracker, the set of a cluster whose controller is down expires earlier")
	}
	s.desire("cluster/beijing-2/controller", "llama")
	s.clock.advance(2 * time.Minute)
	s.server.expire()
	if got, reply := s.sees("mirror", ""); !slices.Equal(got, []string{"/bare", "beijing-2/llama"}) || reply.Partial {
		t.Errorf("after a day without a call from beijing-1: %v, partial %v", got, reply.Partial)
	}
}

func TestClustersCanHaveNodesWithTheSameName(t *testing.T) {
	s := newShared(t)
	content := newBlob(t, 1, testSize)
	clusters := []string{"beijing-1", "beijing-2"}
	var nodes []*node
	for i, cluster := range clusters {
		c := s.as("cluster/" + cluster + "/node/n1")
		if err := c.Report(wait.Context(t), wire.Progress{Node: "n1", Cluster: "a lie", Models: []wire.ModelProgress{{Name: cluster}}}); err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, &node{t: t, c: c, key: content.key, a: wire.Announce{
			Node: "n1", Addr: fmt.Sprintf("127.0.0.%d:1", i+1), Size: content.size, Have: make([]byte, 2),
		}})
	}
	for i, n := range nodes {
		n.ask(0)
		progress, err := s.as("cluster/" + clusters[i] + "/controller").Progress(wait.Context(t))
		if err != nil || len(progress) != 1 || progress[0].Node != "n1" || progress[0].Models[0].Name != clusters[i] {
			t.Errorf("the controller of %s reads %+v, %v", clusters[i], progress, err)
		}
	}
	all, err := s.as("client").Progress(wait.Context(t))
	if err != nil || len(all) != 2 || all[0].Cluster != clusters[0] || all[1].Cluster != clusters[1] {
		t.Errorf("a client without a cluster reads %+v, %v", all, err)
	}

	// In the swarm they are two nodes. They see each other as peers, and share the leases.
	first, second := nodes[0], nodes[1]
	if got := names(first.ask(0).Peers); !slices.Equal(got, []string{"cluster/beijing-2/n1"}) {
		t.Errorf("n1 of beijing-1 has the peers %v", got)
	}
	s.clock.advance(time.Second)
	got := append(pieces(first.ask(2).Leases), pieces(second.ask(2).Leases)...)
	if !slices.Equal(got, []int{0, 1, 2, 3}) {
		t.Errorf("the two nodes lease %v", got)
	}
	// The second node doubts the first one, and leases the pieces that only the first one has.
	s.clock.advance(100 * time.Millisecond)
	first.a.Open, first.a.Have = nil, bitmap.Full(16)
	for range 20 { // wait until the pieces no longer count as just fetched
		first.ask(0)
		second.ask(0)
		s.clock.advance(500 * time.Millisecond)
	}
	second.a.Doubts = []string{"cluster/beijing-1/n1"}
	if got := pieces(second.ask(2).Leases); !slices.Equal(got, []int{0, 1}) {
		t.Errorf("the second node leases %v, want 0 and 1", got)
	}
	first.a.Left = true
	first.ask(0)
	if list, err := s.as("controller").Swarms(wait.Context(t)); err != nil || len(list) != 1 || list[0].Nodes != 1 {
		t.Errorf("after the first node has left: %+v, %v", list, err)
	}
}

// A node finds a model of its own cluster by name, even if no node preloads it.
func TestModelByName(t *testing.T) {
	s := newShared(t)
	node := s.as("cluster/beijing-1/node/n9")
	if _, err := node.Model(wait.Context(t), "qwen"); !errors.Is(err, client.ErrNoDesired) {
		t.Errorf("before a controller wrote: %v, want ErrNoDesired", err)
	}
	login := &wire.Login{Username: "robot", Password: "secret"}
	models := []wire.DesiredModel{{Name: "llama", Reference: "r/l:1"}, {Name: "qwen", Reference: "r/q:1", Login: login}}
	if err := s.as("cluster/beijing-1/controller").SetDesired(wait.Context(t), wire.Desired{Models: models}); err != nil {
		t.Fatal(err)
	}
	s.desire("cluster/beijing-2/controller", "other")
	if m, err := node.Model(wait.Context(t), "qwen"); err != nil || m.Reference != "r/q:1" || m.Login != nil {
		t.Errorf("a node looks up qwen: %+v, %v", m, err)
	}
	for _, name := range []string{"qwe", "other"} {
		if _, err := node.Model(wait.Context(t), name); !client.IsNotFound(err) {
			t.Errorf("a node looks up %s: %v, want not found", name, err)
		}
	}
	if _, err := s.as("cluster/beijing-2/node/n9").Model(wait.Context(t), "qwen"); !client.IsNotFound(err) {
		t.Errorf("a node of another cluster looks up qwen: %v, want not found", err)
	}
}

// Only mirrors get logins. Even the controller that wrote a login does not get it back.
func TestOnlyMirrorsSeeLogins(t *testing.T) {
	s := newShared(t)
	set := wire.Desired{Models: []wire.DesiredModel{{Name: "qwen", Reference: "r/q:1", AllNodes: true, Login: &wire.Login{Username: "robot", Password: "secret"}}}}
	if err := s.as("cluster/beijing-1/controller").SetDesired(wait.Context(t), set); err != nil {
		t.Fatal(err)
	}
	for _, who := range []struct{ identity, node string }{
		{"mirror", ""}, {"client", ""}, {"cluster/beijing-1/client", ""}, {"cluster/beijing-1/controller", ""}, {"cluster/beijing-1/node/n1", "n1"},
	} {
		_, reply := s.sees(who.identity, who.node)
		if len(reply.Models) != 1 {
			t.Fatalf("%s sees %+v", who.identity, reply)
		}
		if told := reply.Models[0].Login != nil; told != (who.identity == "mirror") {
			t.Errorf("%s is told the login: %v", who.identity, told)
		}
	}
}

// A mirror reports the models of all clusters. Each cluster sees only its own.
func TestMirrorReportIsSplitByCluster(t *testing.T) {
	s := newShared(t)
	report := wire.Progress{Node: "mirror/m0", Models: []wire.ModelProgress{
		{Name: "qwen", Cluster: "beijing-1", State: "Ready"}, {Name: "llama", Cluster: "beijing-2", State: "Failed", Error: "wrong password"},
	}}
	if err := s.as("cluster/beijing-1/mirror").Report(wait.Context(t), report); err != nil {
		t.Fatal(err)
	}
	for cluster, want := range map[string][]string{"beijing-1": {"qwen"}, "beijing-2": {"llama"}, "beijing-3": nil} {
		all, err := s.as("cluster/" + cluster + "/controller").Progress(wait.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, p := range all {
			for _, m := range p.Models {
				got = append(got, m.Name)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("the controller of %s reads of %v, want %v", cluster, got, want)
		}
	}
}

// A mirror can report all models of a region with many clusters.
func TestLongMirrorReport(t *testing.T) {
	if testing.Short() {
		t.Skip("the race detector takes a minute for so much JSON: run make test")
	}
	s := newShared(t)
	report := wire.Progress{Node: "mirror"}
	for i := range 30_000 {
		report.Models = append(report.Models, wire.ModelProgress{
			Name: fmt.Sprintf("default.qwen3-%05d", i), Cluster: "beijing-1", State: "Failed",
			Reference: "registry.example.com/models/qwen3-8b@sha256:" + strings.Repeat("0", 64),
			Error:     "registry registry.example.com wants a login for models/qwen3-8b (401 Unauthorized); set pullSecret for this registry",
		})
	}
	if err := s.as("mirror").Report(wait.Context(t), report); err != nil {
		t.Fatal(err)
	}
	all, err := s.as("cluster/beijing-1/controller").Progress(wait.Context(t))
	if err != nil || len(all) != 1 {
		t.Fatalf("the controller reads %d reports: %v", len(all), err)
	}
	got := all[0].Models
	if len(got) != len(report.Models) {
		t.Fatalf("the controller reads of %d models, want %d", len(got), len(report.Models))
	}
	for i, want := range report.Models {
		if !reflect.DeepEqual(got[i], want) {
			t.Fatalf("the controller reads %+v, want %+v", got[i], want)
		}
	}
}

package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/internal/vouch"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// neighbourhood is a region whose nodes find each other by their SwarmKeys, as gossip does. They serve each other with
// mutual TLS. The registry stands for the mirror.
type neighbourhood struct {
	*region
	ca string

	mu    sync.Mutex
	peers []*neighbour
}

type neighbour struct {
	*node
	running atomic.Pointer[Peer] // nil while the node restarts
	api     string
}

func newNeighbourhood(t *testing.T) *neighbourhood {
	t.Helper()
	h := &neighbourhood{region: newRegion(t), ca: t.TempDir()}
	if err := certs.CreateCA(h.ca); err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *neighbourhood) certificate(id certs.Identity) *certs.Bundle {
	h.T.Helper()
	dir := h.T.TempDir()
	if err := certs.Issue(h.ca, dir, id); err != nil {
		h.T.Fatal(err)
	}
	bundle, err := certs.Load(dir)
	if err != nil {
		h.T.Fatal(err)
	}
	return bundle
}

// serve serves a handler with the certificate of a node of a cluster, and returns its address.
func (h *neighbourhood) serve(cluster string, handler http.Handler) string {
	server := httptest.NewUnstartedServer(handler)
	config := h.certificate(certs.Identity{Role: certs.Node, Name: "n", Cluster: cluster}).Server(certs.Node, certs.Mirror)
	server.Listener = tls.NewListener(server.Listener, config)
	server.Start()
	h.T.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// join starts a node of the cluster "one".
func (h *neighbourhood) join(change ...func(*Config)) *neighbour {
	h.T.Helper()
	n := &neighbour{}
	n.api = h.serve("one", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p := n.running.Load(); p != nil {
			p.NeighboursHandler().ServeHTTP(w, r)
		}
	}))
	client := h.certificate(certs.Identity{Role: certs.Node, Name: "n", Cluster: "one"}).Client(certs.Node)
	n.node = h.newNode(append([]func(*Config){func(c *Config) {
		c.Finder = swarmFinder{h, n}
		c.Neighbours = Neighbours{
			TLS: client, Identify: certs.From, Cluster: func() string { return "one" },
			Find: func(_ context.Context, key string) (addrs []string) {
				h.each(key, n, func(other *neighbour, _ *Peer) { addrs = append(addrs, other.api) })
				return addrs
			},
		}
	}}, change...)...)
	n.running.Store(n.Peer)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.peers = append(h.peers, n)
	return n
}

// each calls fn for the nodes that have a key, except for one.
func (h *neighbourhood) each(key string, except *neighbour, fn func(*neighbour, *Peer)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, n := range h.peers {
		if p := n.running.Load(); n != except && p != nil && slices.Contains(p.SwarmKeys(), key) {
			fn(n, p)
		}
	}
}

type swarmFinder struct {
	all  *neighbourhood
	self *neighbour
}

func (f swarmFinder) FindPeers(_ context.Context, key string) (found []wire.Peer) {
	f.all.each(key, f.self, func(_ *neighbour, p *Peer) {
		found = append(found, wire.Peer{Node: p.cfg.Name, Addr: p.cfg.Swarm.Addr()})
	})
	return found
}

func (swarmFinder) SwarmsChanged() {}

func (n *neighbour) reboot() {
	n.running.Store(nil)
	n.restart(0)
	n.running.Store(n.Peer)
}

// pushModel pushes a model, and returns it as a controller desires it: by digest, and without nodes that preload it.
func (r *region) pushModel(name string, seed uint64) wire.DesiredModel {
	image := r.Push(name, peertest.SmallFiles(seed))
	return wire.DesiredModel{Name: name, Reference: r.Host() + "/" + peertest.Repository + "@" + image.Digest().String()}
}

// mirrorAway is peertest.RegistryDown without pauses between the tries of a request.
func mirrorAway(*http.Request) registryserver.Fault {
	return registryserver.Fault{Status: http.StatusServiceUnavailable, Header: http.Header{"Retry-After": {"0"}}}
}

func claimOf(m wire.DesiredModel) csi.Volume {
	return csi.Volume{Target: "/pods/" + m.Name, Model: m.Name, Image: m.Reference}
}

// release ends a Pod, and waits until the node has no task left.
func (n *neighbour) release(v csi.Volume) {
	n.t.Helper()
	if err := n.ReleaseVolume(v.Target); err != nil {
		n.t.Fatal(err)
	}
	wait.Until(n.t, func() error {
		if len(n.allTasks()) > 0 || len(n.store.Pins()) > 0 {
			return errors.New("the node still uses the model")
		}
		return nil
	})
}

// waitsFor requests a volume, and checks that an attempt ends without the model because no registry answers.
func (n *neighbour) waitsFor(v csi.Volume) {
	n.t.Helper()
	if _, err := n.RequestVolume(wait.Context(n.t), v); err != nil {
		n.t.Fatal(err)
	}
	wait.Until(n.t, func() error {
		if n.VolumeProgress(v.Target).Trouble == nil {
			return errors.New("the volume has no trouble")
		}
		return nil
	})
	for _, t := range n.allTasks() { // a task that fetches from a neighbour can have trouble, too
		if t.model.Reference == v.Image && (t.gate.IsVouched() || v.Inline() && t.currentImage() != nil) {
			n.t.Fatal("the node has taken the word of a neighbour")
		}
	}
	ended, cancel := context.WithCancel(n.t.Context())
	cancel()
	if dir, err := n.AwaitVolume(ended, v.Target); dir != "" || !errors.Is(err, context.Canceled) {
		n.t.Fatalf("the volume has the folder %q and the error %v, want that it still waits", dir, err)
	}
}

func (n *neighbour) awaitVerdict(m wire.DesiredModel, want state.Verdict) {
	n.t.Helper()
	wait.Until(n.t, func() error {
		if got := n.verdicts.On(m.Reference).Verdict; got != want {
			return errors.New("the verdict is " + string(got) + ", want " + string(want))
		}
		return nil
	})
}

// TestNeighbourVouches: without a mirror, a cold node gets a model that no node preloads.
func TestNeighbourVouches(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(h *neighbourhood, holder *neighbour, v csi.Volume){
		"a Pod uses it":     func(*neighbourhood, *neighbour, csi.Volume) {},
		"its Pod has ended": func(_ *neighbourhood, holder *neighbour, v csi.Volume) { holder.release(v) },
		"the tracker is lost, and the neighbour has restarted": func(h *neighbourhood, holder *neighbour, v csi.Volume) {
			holder.release(v)
			h.SetTrackerDown(true)
			holder.reboot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newNeighbourhood(t)
			m := h.pushModel("m", 1)
			h.DesireModels(m)
			holder := h.join()
			holder.mount(claimOf(m))
			h.SetFault(mirrorAway)
			prepare(h, holder, claimOf(m))
			cold := h.join()
			cold.mount(claimOf(m))
			cold.checkTree("m", peertest.SmallFiles(1))
			if got := cold.model("m"); got.Error != "" || got.RegistryBytes != 0 {
				t.Errorf("the node reports %+v", got)
			}
		})
	}
}

// TestMirrorIsLostBeforeItConfirms: the node has the manifest from the mirror, and nothing else.
func TestMirrorIsLostBeforeItConfirms(t *testing.T) {
	t.Parallel()
	h := newNeighbourhood(t)
	m := h.pushModel("m", 1)
	h.DesireModels(m)
	holder := h.join()
	holder.mount(claimOf(m))
	layers := holder.allTasks()[0].currentImage().Specs()
	h.SetFault(func(req *http.Request) registryserver.Fault {
		for _, l := range layers {
			if d := peertest.BlobOf(req); d == l.Digest.String() || d == l.Layer.Hashes.String() {
				return mirrorAway(req)
			}
		}
		return registryserver.Fault{}
	})
	cold := h.join()
	cold.mount(claimOf(m))
	cold.checkTree("m", peertest.SmallFiles(1))
}

// TestMirrorHasTheLastWord: a mirror that is back confirms or refuses what a neighbour has vouched for. Its refusal
// outlasts the mirror and a restart of the node.
func TestMirrorHasTheLastWord(t *testing.T) {
	t.Parallel()
	h := newNeighbourhood(t)
	m := h.pushModel("m", 1)
	h.DesireModels(m)
	h.join().mount(claimOf(m))
	h.SetFault(mirrorAway)
	cold := h.join()
	dir := cold.mount(claimOf(m))

	h.SetFault(peertest.RegistryRefuses)
	cold.reach("m", StateFailed)
	second := claimOf(m)
	second.Target = "/pods/second"
	if _, err := cold.RequestVolume(wait.Context(t), second); err != nil {
		t.Fatal(err)
	}
	if _, err := cold.AwaitVolume(wait.Context(t), second.Target); err == nil || !strings.Contains(err.Error(), "does not give") {
		t.Errorf("a second Pod gets the error %v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "config.json")); err != nil {
		t.Errorf("the first Pod has lost its files: %v", err)
	}

	h.SetFault(mirrorAway)
	cold.reboot()
	cold.waitsFor(second)

	h.SetFault(nil)
	cold.mount(second)
	cold.awaitVerdict(m, state.Confirmed)
}

// TestClaimNeedsNoNetwork: a node mounts a model that it has, although nobody answers. That holds for a model from the
// mirror and for one from a neighbour. The mirror confirms the second one later.
func TestClaimNeedsNoNetwork(t *testing.T) {
	t.Parallel()
	h := newNeighbourhood(t)
	m := h.pushModel("m", 1)
	h.DesireModels(m)
	confirmed, vouched := h.join(), h.join()
	confirmed.mount(claimOf(m))
	h.SetFault(mirrorAway)
	vouched.mount(claimOf(m))
	h.SetTrackerDown(true)
	for _, n := range []*neighbour{confirmed, vouched} {
		n.running.Store(nil)
		if err := n.ReleaseVolume(claimOf(m).Target); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range []*neighbour{confirmed, vouched} {
		n.restart(0)
		n.mount(claimOf(m))
		n.checkTree("m", peertest.SmallFiles(1))
	}
	h.SetFault(nil)
	vouched.awaitVerdict(m, state.Confirmed)
}

// TestNeighbourDoesNotVouch: a neighbour has all the files, and the volume still has to wait for the mirror.
func TestNeighbourDoesNotVouch(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(h *neighbourhood, holder *neighbour, m wire.DesiredModel) csi.Volume{
		"inline volume": func(_ *neighbourhood, holder *neighbour, m wire.DesiredModel) csi.Volume {
			holder.mount(claimOf(m))
			return csi.Volume{Target: "/pods/inline", Image: m.Reference}
		},
		"only an inline volume has read it": func(_ *neighbourhood, holder *neighbour, m wire.DesiredModel) csi.Volume {
			holder.mount(csi.Volume{Target: "/pods/inline", Image: m.Reference})
			return claimOf(m)
		},
		"tag": func(h *neighbourhood, holder *neighbour, m wire.DesiredModel) csi.Volume {
			m.Reference = h.Reference("m")
			h.DesireModels(m)
			holder.mount(claimOf(m))
			return claimOf(m)
		},
		"same manifest in another repository": func(h *neighbourhood, holder *neighbour, m wire.DesiredModel) csi.Volume {
			thief := wire.DesiredModel{Name: "stolen", Reference: strings.Replace(m.Reference, peertest.Repository, "models/thief", 1)}
			h.DesireModels(m, thief)
			holder.mount(claimOf(m))
			return claimOf(thief)
		},
		"left the desired set": func(h *neighbourhood, holder *neighbour, m wire.DesiredModel) csi.Volume {
			holder.mount(claimOf(m))
			h.DesireModels(h.Desired("other")) // a model for all nodes ends their long polls
			wait.Until(h.T, func() error {
				if len(holder.offers.IDs()) > 0 {
					return errors.New("the neighbour still offers the model")
				}
				return nil
			})
			h.SetTrackerDown(true)
			return claimOf(m)
		},
		"refused since": func(h *neighbourhood, holder *neighbour, m wire.DesiredModel) csi.Volume {
			holder.mount(claimOf(m))
			h.SetFault(peertest.RegistryRefuses)
			holder.awaitVerdict(m, state.Refused)
			return claimOf(m)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newNeighbourhood(t)
			m := h.pushModel("m", 1)
			h.DesireModels(m)
			holder := h.join(func(c *Config) { c.ResolveEvery = 50 * time.Millisecond })
			v := prepare(h, holder, m)
			h.SetFault(mirrorAway)
			h.join(func(c *Config) { // it asks the holder, whatever that offers
				c.Neighbours.Find = func(context.Context, string) []string { return []string{holder.api} }
			}).waitsFor(v)
		})
	}
}

// TestOnlyNodesOfTheCluster: metadata and piece hashes go only to nodes of the same cluster, and only their word counts.
func TestOnlyNodesOfTheCluster(t *testing.T) {
	t.Parallel()
	h := newNeighbourhood(t)
	m := h.pushModel("m", 1)
	h.DesireModels(m)
	holder := h.join()
	holder.mount(claimOf(m))
	id := wire.ImageID(m.Reference)
	hashes := id + "/hashes/" + holder.allTasks()[0].currentImage().Specs()[0].Digest.String()
	node := certs.Identity{Role: certs.Node, Name: "a", Cluster: "one"}
	for _, tt := range []struct {
		who        certs.Identity
		path, want string
	}{
		{node, id, ""},
		{node, hashes, ""},
		{node, id + "/hashes/" + digest.FromString("other").String(), "status 404"},
		{node, "..%2Fdesired", "status 404"},
		{certs.Identity{Role: certs.Node, Name: "a", Cluster: "two"}, id, "status 403"},
		{certs.Identity{Role: certs.Node, Name: "a", Cluster: "two"}, hashes, "status 403"},
		{certs.Identity{Role: certs.Mirror, Cluster: "one"}, id, "status 403"},
	} {
		caller := vouch.Neighbours{TLS: h.certificate(tt.who).Client(certs.Node), Cluster: func() string { return "one" }}
		_, err := caller.Get(wait.Context(t), holder.api, tt.path, image.MaxMetadata)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s asks for %s: error %v, want %q", tt.who, tt.path, err, tt.want)
		}
	}

	h.SetFault(mirrorAway)
	stranger := h.serve("two", holder.NeighboursHandler())
	h.join(func(c *Config) {
		c.Neighbours.Find = func(context.Context, string) []string { return []string{stranger} }
	}).waitsFor(claimOf(m))
}

// TestFailingNeighboursAreSkipped: one neighbour is gone, and one sends the metadata of another model.
func TestFailingNeighboursAreSkipped(t *testing.T) {
	t.Parallel()
	h := newNeighbourhood(t)
	m, other := h.pushModel("m", 1), h.pushModel("other", 2)
	h.DesireModels(m, other)
	holder := h.join()
	holder.mount(claimOf(m))
	holder.mount(claimOf(other))
	wrong := h.serve("one", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path = NeighboursPath + wire.ImageID(other.Reference)
		holder.NeighboursHandler().ServeHTTP(w, r)
	}))
	silent, err := (&net.ListenConfig{}).Listen(wait.Context(t), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	h.SetFault(mirrorAway)
	var rounds atomic.Int32
	cold := h.join(func(c *Config) {
		c.Neighbours.Find = func(context.Context, string) []string {
			if rounds.Add(1) == 1 {
				return []string{wrong, silent.Addr().String()}
			}
			return []string{wrong, holder.api}
		}
	})
	cold.mount(claimOf(m))
	cold.checkTree("m", peertest.SmallFiles(1))
}

// TestLoanEnds: a node leaves the swarms of an unused model when no neighbour needs it any more.
func TestLoanEnds(t *testing.T) {
	t.Parallel()
	h := newNeighbourhood(t)
	m := h.pushModel("m", 1)
	h.DesireModels(m)
	holder := h.join()
	holder.mount(claimOf(m))
	holder.release(claimOf(m))
	h.SetFault(mirrorAway)
	h.join().mount(claimOf(m))
	for round, want := range []int{1, 0} { // in the first round, the node has sent pieces
		holder.mu.Lock()
		holder.endLoans(time.Now().Add(time.Duration(round+1) * 2 * lendFor))
		got := len(holder.loans)
		holder.mu.Unlock()
		if got != want {
			t.Fatalf("%d loans in round %d, want %d", got, round, want)
		}
	}
	holder.notifyVolumesChanged() // the loop that calls endLoans would wait for its minute
	holder.release(claimOf(m))
}

package gossip

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestMain(m *testing.M) {
	// memberlist's Shutdown does not wait for exchanges that have begun. They end with their timeouts, after seconds.
	const list = "github.com/hashicorp/memberlist.(*Memberlist)."
	var unfinished []goleak.Option
	for _, exchange := range []string{"probeNode", "sendPingAndWaitForAck", "pushPull", "handleConn", "handleIndirectPing.func2"} {
		unfinished = append(unfinished, goleak.IgnoreAnyFunction(list+exchange))
	}
	goleak.VerifyTestMain(m, unfinished...)
}

// node is a running Gossip.
type node struct {
	*Gossip
	stop func()

	mu   sync.Mutex
	keys []string
}

// joinSwarms makes the node take part in exactly these swarms.
func (n *node) joinSwarms(keys ...string) {
	n.mu.Lock()
	n.keys = keys
	n.mu.Unlock()
	n.SwarmsChanged()
}

// bundles issues certificates.
type bundles struct {
	t  *testing.T
	ca string
}

func newBundles(t *testing.T) bundles {
	t.Helper()
	b := bundles{t, filepath.Join(t.TempDir(), "ca")}
	if err := certs.CreateCA(b.ca); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b bundles) issue(role string) *certs.Bundle {
	b.t.Helper()
	id, err := certs.ParseIdentity(role)
	if err != nil {
		b.t.Fatal(err)
	}
	dir := filepath.Join(b.t.TempDir(), "cert")
	if err := certs.Issue(b.ca, dir, id); err != nil {
		b.t.Fatal(err)
	}
	bundle, err := certs.Load(dir)
	if err != nil {
		b.t.Fatal(err)
	}
	return bundle
}

// start runs a node until the test ends. change can alter its configuration.
func start(t *testing.T, bundle *certs.Bundle, name string, change func(*Config)) *node {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := &node{}
	cfg := Config{
		Name: name, Bind: "127.0.0.1:0", Swarm: l.Addr().String(), API: l.Addr().String(), Keys: [][]byte{key(1)},
		Logger: slog.New(slog.DiscardHandler),
		SwarmKeys: func() []string {
			n.mu.Lock()
			defer n.mu.Unlock()
			return slices.Clone(n.keys)
		},
	}
	if bundle != nil {
		cfg.TLS, cfg.Identify = bundle.Client(certs.Node), certs.From
		l = tls.NewListener(l, bundle.Server(certs.Node, certs.Tracker))
	}
	if change != nil {
		change(&cfg)
	}
	if n.Gossip, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: n.Handler(), ReadHeaderTimeout: time.Second, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0)}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(l) })
	running.Go(func() {
		if err := n.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	n.stop = sync.OnceFunc(func() {
		cancel()
		_ = server.Close()
		running.Wait()
	})
	t.Cleanup(n.stop)
	return n
}

func key(b byte) []byte { return []byte(strings.Repeat(string(rune('a'+b)), 32)) }

func names(peers []Peer) []string {
	var out []string
	for _, p := range peers {
		out = append(out, p.Name)
	}
	return out
}

// TestFindPeers: peers find each other, and who takes part in a swarm. The nearest ones come first.
func TestFindPeers(t *testing.T) {
	b := newBundles(t)
	a := start(t, b.issue("node/a"), "a", func(c *Config) { c.Zone, c.Rack = "z1", "r1" })
	join := func(zone, rack string) func(*Config) {
		return func(c *Config) { c.Join, c.Zone, c.Rack = []string{a.Addr()}, zone, rack }
	}
	far := start(t, b.issue("node/far"), "far", join("z2", "r1"))
	near := start(t, b.issue("node/near"), "near", join("z1", "r1"))
	zone := start(t, b.issue("node/zone"), "zone", join("z1", "r2"))
	all := []*node{a, far, near, zone}
	for _, n := range all {
		wait.For(t, n.cfg.Name+" knows all", func() bool { return len(n.Peers()) == len(all) })
	}
	for _, n := range all {
		n.joinSwarms("x")
	}
	near.joinSwarms("x", "y")
	wait.For(t, "a finds the peers in x", func() bool { return len(a.FindPeers(wait.Context(t), "x")) == 3 })
	if got := names(a.FindPeers(wait.Context(t), "x")); !slices.Equal(got, []string{"near", "zone", "far"}) {
		t.Errorf("x: %v, want the nearest ones first, without a itself", got)
	}
	wait.For(t, "far finds the peer in y", func() bool { return slices.Equal(names(far.FindPeers(wait.Context(t), "y")), []string{"near"}) })
	near.joinSwarms("x")
	wait.For(t, "far finds no peer in y", func() bool { return len(far.FindPeers(wait.Context(t), "y")) == 0 })

	near.stop()
	wait.For(t, "near left", func() bool { return !slices.Contains(names(a.Peers()), "near") })
	if got := names(a.FindPeers(wait.Context(t), "x")); slices.Contains(got, "near") {
		t.Errorf("x after near left: %v", got)
	}
}

// TestDeadPeer: a peer that dies without leaving is removed.
func TestDeadPeer(t *testing.T) {
	t.Parallel()
	a := start(t, nil, "a", nil)
	dead, err := New(Config{Name: "dead", Bind: "127.0.0.1:0", Swarm: closedAddr(t), API: closedAddr(t), Keys: [][]byte{key(1)}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := dead.list.Join([]string{a.Addr()}); err != nil {
		t.Fatal(err)
	}
	start(t, nil, "b", func(c *Config) { c.Join = []string{a.Addr()} })
	wait.For(t, "a knows both", func() bool { return len(a.Peers()) == 3 })
	if err := dead.list.Shutdown(); err != nil { // without telling the others
		t.Fatal(err)
	}
	wait.For(t, "the dead node is gone", func() bool { return len(a.Peers()) == 2 })
}

// TestJoinLater: a node finds a peer that starts later. Other entries in Join may be wrong.
func TestJoinLater(t *testing.T) {
	port := ports.Port(t)
	n := start(t, nil, "early", func(c *Config) {
		c.Join = []string{"does-not-exist.invalid:1", "localhost:" + port, "nonsense"}
	})
	if len(n.Peers()) != 1 {
		t.Fatal("the node knows a peer before there is one")
	}
	start(t, nil, "late", func(c *Config) { c.Bind = "127.0.0.1:" + port })
	wait.For(t, "they find each other", func() bool { return len(n.Peers()) == 2 })
}

// TestKeys: only nodes with the same key find each other, and the key can be replaced while they run.
func TestKeys(t *testing.T) {
	a := start(t, nil, "a", nil)
	b := start(t, nil, "b", func(c *Config) { c.Join = []string{a.Addr()} })
	wait.For(t, "b joins", func() bool { return len(a.Peers()) == 2 })
	stranger := start(t, nil, "stranger", func(c *Config) { c.Keys = [][]byte{key(9)} })
	if n, err := stranger.list.Join([]string{a.Addr()}); err == nil || n > 0 {
		t.Error("a node with another key joined")
	}
	for _, keys := range [][][]byte{{key(1), key(2)}, {key(2), key(1)}, {key(2)}} {
		for _, n := range []*node{a, b} {
			if err := n.SetKeys(keys); err != nil {
				t.Fatal(err)
			}
		}
	}
	c := start(t, nil, "c", func(c *Config) { c.Join, c.Keys = []string{b.Addr()}, [][]byte{key(2)} })
	wait.For(t, "all see each other with the new key", func() bool {
		return len(a.Peers()) == 3 && len(b.Peers()) == 3 && len(c.Peers()) == 3
	})
	if err := a.SetKeys(nil); err == nil {
		t.Error("encryption was switched off")
	}
	if err := a.SetKeys([][]byte{[]byte("short")}); err == nil {
		t.Error("a short key was accepted")
	}
}

// TestRevokeManyKeys: no key stays valid when several are removed at once.
func TestRevokeManyKeys(t *testing.T) {
	a := start(t, nil, "a", func(c *Config) { c.Keys = [][]byte{key(1), key(2), key(3), key(4)} })
	if err := a.SetKeys([][]byte{key(1)}); err != nil || len(a.keyring.GetKeys()) != 1 {
		t.Errorf("%d keys are valid, %v", len(a.keyring.GetKeys()), err)
	}
}

func TestIPv6(t *testing.T) {
	a := start(t, nil, "a", func(c *Config) { c.Bind, c.Swarm = "[::1]:0", "[::1]:1" })
	b := start(t, nil, "b", func(c *Config) { c.Bind, c.Swarm, c.Join = "[::1]:0", "[::1]:2", []string{a.Addr()} })
	wait.For(t, "they find each other", func() bool { return len(a.Peers()) == 2 && len(b.Peers()) == 2 })
	for _, m := range b.Peers() {
		if m.Name == "a" && m.Swarm != "[::1]:1" {
			t.Errorf("the swarm's address arrived as %q", m.Swarm)
		}
	}
}

// TestHandlerChecksRoles: only nodes, mirrors and controllers may read inventories.
func TestHandlerChecksRoles(t *testing.T) {
	b := newBundles(t)
	n := start(t, b.issue("node/a"), "a", nil)
	for role, want := range map[string]int{"node/b": http.StatusOK, "tracker": http.StatusForbidden} {
		c := http.Client{Transport: &http.Transport{TLSClientConfig: b.issue(role).Client(certs.Node)}}
		req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, "https://"+n.cfg.API+inventoryPath, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := c.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		c.CloseIdleConnections()
		if resp.StatusCode != want {
			t.Errorf("%s: %s", role, resp.Status)
		}
	}
}

// TestInventoryOfAnother: a node that announces the API address of another node does not get that node's inventory.
func TestInventoryOfAnother(t *testing.T) {
	b := newBundles(t)
	a := start(t, b.issue("node/a"), "a", nil)
	victim := start(t, b.issue("node/victim"), "victim", nil)
	victim.joinSwarms("x")
	if _, err := a.requestInventory(wait.Context(t), Peer{Name: "liar", API: victim.cfg.API}); err == nil || !strings.Contains(err.Error(), "answers as node/victim") {
		t.Errorf("error: %v", err)
	}
}

func TestInvalidConfig(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Config)
		want   string
	}{
		"no name":        {func(c *Config) { c.Name = "" }, "no name"},
		"no port":        {func(c *Config) { c.Bind = "127.0.0.1" }, "want IP:port"},
		"all addresses":  {func(c *Config) { c.Bind = "0.0.0.0:0" }, "give the one to advertise"},
		"a long zone":    {func(c *Config) { c.Zone = strings.Repeat("z", 500) }, "zone (500 bytes)"},
		"a key too long": {func(c *Config) { c.Keys = [][]byte{make([]byte, 33)} }, "key"},
	} {
		cfg := Config{Name: "a", Bind: "127.0.0.1:0", Swarm: "127.0.0.1:1", API: "127.0.0.1:2"}
		c.change(&cfg)
		if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestParseKeys(t *testing.T) {
	one, two := base64.StdEncoding.EncodeToString(key(1)), base64.StdEncoding.EncodeToString(key(2))
	keys, err := ParseKeys("# first\n" + one + "\n\n  " + two + "\r\n")
	if err != nil || len(keys) != 2 || !slices.Equal(keys[0], key(1)) {
		t.Errorf("%d keys, %v", len(keys), err)
	}
	for _, text := range []string{"", "# none", "not base64!", "c2hvcnQ=", strings.Repeat(one+"\n", maxKeys+1)} {
		if _, err := ParseKeys(text); err == nil {
			t.Errorf("%.20q is accepted", text)
		} else if strings.Contains(err.Error(), "c2hv") {
			t.Errorf("the error shows the key: %v", err)
		}
	}
}

// acceptAll accepts every inventory.
func acceptAll(string, int64) bool { return true }

// TestRelayedInventories: a peer can relay the inventory of another live peer, but no newer version than that peer has
// announced. The inventory from the peer itself replaces a relayed one.
func TestRelayedInventories(t *testing.T) {
	b := newBundles(t)
	a := start(t, b.issue("node/a"), "a", nil)
	honest := start(t, b.issue("node/honest"), "honest", func(c *Config) { c.Join = []string{a.Addr()} })
	honest.joinSwarms("x")
	wait.For(t, "a knows the honest peer", func() bool {
		version, live := a.peers.announcedVersion("honest")
		return live && version == honest.version.Load()
	})
	a.others.remove("honest")
	version := honest.version.Load()
	relay := func(name string, version int64, keys ...string) {
		var others inventories
		others.merge(name, newInventory(version, keys))
		delegate{a.Gossip}.MergeRemoteState(others.encodeState(newInventory(1, []string{"y"}).wire("stranger")), false)
	}
	relay("made up", 1, "y")
	if version, _ := a.others.version("made up"); version != 0 {
		t.Error("a stores the inventory of a peer that does not exist")
	}
	relay("honest", version+1)
	if known, _ := a.others.version("honest"); known != 0 {
		t.Error("a stores a version that the peer has not announced")
	}
	relay("honest", version) // a lie: the peer is in swarm x
	if known, own := a.others.version("honest"); known != version || own {
		t.Errorf("version %d, want %d; from the peer itself: %t", known, version, own)
	}
	wait.For(t, "a asks the honest peer itself", func() bool { return len(a.FindPeers(wait.Context(t), "x")) == 1 })
	relay("honest", version)
	if len(a.FindPeers(wait.Context(t), "x")) != 1 {
		t.Error("a relayed inventory replaces the peer's own one")
	}
}

// TestLimits: the number of names and the size of inventories are limited.
func TestLimits(t *testing.T) {
	var s inventories
	s.merge("small", newInventory(1, []string{"x"}))
	large := inventory{version: 1, swarms: make([]prefix, maxInventory)}
	for i := range 2 * maxKnown / maxInventory {
		s.merge(fmt.Sprint(i), large)
	}
	if sum := len(s.byName); s.known > maxKnown || sum < maxKnown/maxInventory || !s.contains("small", prefixOf("x")) {
		t.Errorf("%d swarms of %d peers are known, the limit is %d; the small inventory is still known: %t", s.known, sum, maxKnown, s.contains("small", prefixOf("x")))
	}

	var l livePeers
	now := time.Unix(1, 0)
	for i := range maxPeers {
		name := fmt.Sprint(i)
		if !l.admit(name, now) {
			t.Fatalf("peer %d is refused", i)
		}
		l.remove(name, now)
	}
	if l.admit("another", now) || !l.admit("1", now) {
		t.Error("there is no limit, or a peer that returns is refused")
	}
	if !l.admit("another", now.Add(2*forgottenAfter)) {
		t.Error("peers that have left long ago still count")
	}
}

// TestStrangersSendMuch: connections that send much without the key are closed, and other peers can still join.
func TestStrangersSendMuch(t *testing.T) {
	a := start(t, nil, "a", nil)
	huge := append([]byte{10, 1, 0, 0, 0}, make([]byte, 4<<20)...) // for memberlist, an encrypted message of 16 MiB begins
	var sent sync.WaitGroup
	for range 8 {
		conn, err := (&net.Dialer{}).DialContext(wait.Context(t), "tcp", a.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		sent.Go(func() { _, _ = conn.Write(huge) }) // the connection may be closed meanwhile
	}
	sent.Wait()
	in := &a.transport.incoming
	wait.For(t, "a connection that has sent much is closed", func() bool {
		in.mu.Lock()
		defer in.mu.Unlock()
		if in.sum > maxIncoming {
			t.Errorf("%d connections are open with %d bytes, the limit is %d", len(in.sent), in.sum, maxIncoming)
		}
		return len(in.sent) < 8
	})
	start(t, nil, "b", func(c *Config) { c.Join = []string{a.Addr()} })
	wait.For(t, "a node joins", func() bool { return len(a.Peers()) == 2 })
}

func TestIncomingBytes(t *testing.T) {
	f := incomingBytes{limit: 10 * connectionBytes}
	var conns []*countedConn
	for range 3 {
		one, other := net.Pipe()
		defer other.Close()
		conns = append(conns, f.add(one))
	}
	f.count(conns[0], 2*connectionBytes)
	f.count(conns[1], 4*connectionBytes)
	f.count(conns[2], 2*connectionBytes)
	if _, open := f.sent[conns[1]]; open || len(f.sent) != 2 || f.sum != 6*connectionBytes {
		t.Errorf("%d connections are left with %d bytes; the one that sent most is open: %t", len(f.sent), f.sum, open)
	}
	for _, conn := range conns {
		_ = conn.Close()
	}
	if f.sum != 0 {
		t.Errorf("closed connections still have %d bytes", f.sum)
	}
}

func TestState(t *testing.T) {
	var s inventories
	s.merge("b", newInventory(7, []string{"x", "y"}))
	s.merge("b", newInventory(6, nil)) // older
	state, err := parseState(s.encodeState(newInventory(1, []string{"z"}).wire("a")), acceptAll)
	if err != nil {
		t.Fatal(err)
	}
	if len(state) != 2 || len(state["b"].swarms) != 2 || state["b"].version != 7 || len(state["a"].swarms) != 1 {
		t.Errorf("%+v", state)
	}
	if !s.contains("b", prefixOf("y")) || s.contains("b", prefixOf("z")) {
		t.Error("the inventory contains the wrong swarms")
	}
}

func FuzzState(f *testing.F) {
	var s inventories
	f.Add(s.encodeState(newInventory(1, []string{"z"}).wire("a")))
	f.Add([]byte(`[{"n":"","i":1,"k":"AA=="}]`))
	f.Add([]byte(`[{"n":"a","i":-1,"k":"AAAAAAAAAAA="},{"n":"a"}]`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		state, err := parseState(raw, acceptAll)
		if err != nil {
			return
		}
		var s inventories
		for name, inv := range state {
			s.merge(name, inv)
		}
	})
}

func FuzzMetadata(f *testing.F) {
	f.Add([]byte(`{"v":1,"s":"127.0.0.1:1","a":"[::1]:2","i":3}`))
	f.Add([]byte(`{"v":2}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		m, err := parseMetadata(raw)
		if err == nil && (m.Swarm == "" || m.API == "") {
			t.Errorf("%q was read as %+v", raw, m)
		}
	})
}

func FuzzKeys(f *testing.F) {
	f.Add(base64.StdEncoding.EncodeToString(key(1)))
	f.Fuzz(func(t *testing.T, text string) {
		keys, err := ParseKeys(text)
		if err == nil && len(keys) == 0 {
			t.Errorf("%q: no key and no error", text)
		}
	})
}

// TestSameNameInTwoClusters: nodes of two clusters can have the same name. The name of the cluster tells them apart.
func TestSameNameInTwoClusters(t *testing.T) {
	b := newBundles(t)
	join := func(cluster string, to ...string) *node {
		bundle := b.issue("cluster/" + cluster + "/node/n1")
		return start(t, bundle, bundle.Identity().Qualify("n1"), func(c *Config) { c.Join = to })
	}
	one := join("beijing-1")
	two := join("beijing-2", one.Addr())
	two.joinSwarms("x")
	wait.For(t, "one finds the node with the same name", func() bool {
		found := one.FindPeers(wait.Context(t), "x")
		return len(found) == 1 && found[0].Name == "cluster/beijing-2/n1"
	})
}

package gossip

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func listen(t *testing.T, addr string) (l net.Listener, port string) {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.NewServeMux(), ReadHeaderTimeout: wait.Patience}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) })
	t.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
	})
	return l, fmt.Sprint(l.Addr().(*net.TCPAddr).Port)
}

// closedAddr returns an address at which nobody listens.
func closedAddr(t *testing.T) string {
	t.Helper()
	return "127.0.0.79:" + ports.Port(t)
}

func TestClosedPort(t *testing.T) {
	swarm, port := listen(t, "127.0.0.77:"+ports.Port(t))
	a := start(t, nil, "a", nil)
	start(t, nil, "cluster/one/b", func(c *Config) { c.Join, c.Swarm = []string{a.Addr()}, swarm.Addr().String() })
	wait.For(t, "a knows b", func() bool { return len(a.Peers()) == 2 })
	awaitReport := func(want string) {
		t.Helper()
		wait.For(t, "a reports: "+want, func() bool {
			a.probePeers(wait.Context(t))
			return a.Unreachable() == want
		})
	}
	_ = swarm.Close()
	if a.probePeers(wait.Context(t)); a.Unreachable() != "" {
		t.Errorf("after one failure: %s", a.Unreachable())
	}
	awaitReport("port " + port + "/TCP of b")
	listen(t, swarm.Addr().String())
	awaitReport("")
}

// A firewall lets the connections to one port open, and then resets them.
func TestResetConnections(t *testing.T) {
	for name, filter := range map[string]func(c *Config, addr string){
		"pieces":    func(c *Config, addr string) { c.Swarm = addr },
		"inventory": func(c *Config, addr string) { c.API = addr },
	} {
		t.Run(name, func(t *testing.T) {
			firewall, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			var resetting sync.WaitGroup
			defer resetting.Wait()
			defer firewall.Close()
			resetting.Go(func() {
				for conn, err := firewall.Accept(); err == nil; conn, err = firewall.Accept() {
					_, _ = conn.Read(make([]byte, 1))
					_ = conn.Close() // with unread data, this is a reset
				}
			})
			open, _ := listen(t, "127.0.0.1:0")
			a := start(t, nil, "a", nil)
			start(t, nil, "b", func(c *Config) {
				c.Join, c.Swarm = []string{a.Addr()}, open.Addr().String()
				filter(c, firewall.Addr().String())
			})
			wait.For(t, "a knows b", func() bool { return len(a.Peers()) == 2 })
			wait.Until(t, func() error {
				a.probePeers(wait.Context(t))
				got := reach.Explain(a.failures(), "the ports")
				if !strings.Contains(got, reach.Port(firewall.Addr().String(), "TCP")+" of b") || !strings.Contains(got, "then reset") {
					return fmt.Errorf("a reports %q", got)
				}
				return nil
			})
		})
	}
}

func TestDeadPeerIsNotReported(t *testing.T) {
	t.Parallel()
	a := start(t, nil, "a", nil)
	closed := closedAddr(t)
	dead, err := New(Config{Name: "dead", Bind: "127.0.0.1:0", Swarm: closed, API: closed, Keys: [][]byte{key(1)}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = dead.list.Join([]string{a.Addr()})
	wait.For(t, "a knows the node", func() bool { return err != nil || len(a.Peers()) == 2 })
	if err := errors.Join(err, dead.list.Shutdown()); err != nil { // without telling the others
		t.Fatal(err)
	}
	for range reach.SureAfter {
		if a.probePeers(wait.Context(t)); a.Unreachable() != "" {
			t.Errorf("a dead node is reported: %s", a.Unreachable())
		}
	}
}

func TestSilentContact(t *testing.T) {
	port := ports.Port(t)
	a := start(t, nil, "a", func(c *Config) { c.Bind, c.Join = "127.0.0.2:0", []string{"localhost:" + port} })
	wait.For(t, "a has tried its contact", func() bool { return len(a.silentContacts.KeepOnly(func(string) bool { return true })) == 1 })
	if got := a.Unreachable(); got != "" {
		t.Errorf("at first: %s", got)
	}
	silent := reach.Failure{Node: "127.0.0.1", Ports: []string{port + "/TCP"}}
	wait.For(t, "a has tried it for long enough", func() bool { // its own next try would turn the time back
		a.silentContacts.Note("127.0.0.1:"+port, silent, time.Now().Add(reach.SilentAfter))
		return a.Unreachable() == "port "+port+"/TCP of 127.0.0.1"
	})
	start(t, nil, "b", func(c *Config) { c.Bind = "127.0.0.1:" + port })
	wait.For(t, "a reaches b", func() bool { return len(a.Peers()) == 2 && a.Unreachable() == "" })
}

// Gossip names another peer with the same name only while that answers.
func TestTwin(t *testing.T) {
	t.Parallel()
	first := start(t, nil, "a", nil)
	second := start(t, nil, "a", func(c *Config) { c.Join = []string{first.Addr()} })
	wait.For(t, "the second peer finds the first", func() bool {
		second.askTwin(wait.Context(t))
		return second.Twin() == first.cfg.Swarm
	})
	first.stop()
	wait.For(t, "the second peer is alone", func() bool {
		second.askTwin(wait.Context(t))
		return second.Twin() == ""
	})
	if second.isTwin(wait.Context(t), Peer{Name: "a", API: second.cfg.API}) {
		t.Error("an earlier address of the same peer counts as another peer")
	}
}

// A node that restarts finds its peers again without any name or address to join.
func TestRememberedContacts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "contacts")
	a := start(t, nil, "a", nil)
	b := start(t, nil, "b", func(c *Config) { c.ContactsFile, c.Contacts = file, func() []string { return []string{a.Addr()} } })
	wait.For(t, "b remembers a", func() bool {
		text, _ := os.ReadFile(file)
		return string(text) == a.Addr()+"\n"
	})
	b.stop()
	again := start(t, nil, "b2", func(c *Config) { c.ContactsFile = file })
	wait.For(t, "b knows a again", func() bool { return slices.Contains(names(again.Peers()), "a") })
}

func TestContactsStayBounded(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	f := contactsFile{log: slog.New(slog.DiscardHandler)}
	for range 200 {
		var live []livePeer
		for _, i := range random.Perm(60)[:random.IntN(30)] {
			live = append(live, livePeer{addr: fmt.Sprintf("[fd00::%d]:7076", i+1)})
		}
		before := len(f.addrs)
		f.update(live)
		alive := 0
		for _, p := range live {
			if slices.Contains(f.addrs, p.addr) {
				alive++
			}
		}
		read := parseContacts(strings.Join(f.addrs, "\n") + "\n\x00\x00")
		if alive != min(len(live), maxContacts) || len(f.addrs) < before || !slices.Equal(read, f.addrs) {
			t.Fatalf("%d of %d live peers are in %v, which is read as %v", alive, len(live), f.addrs, read)
		}
	}
}

func FuzzContacts(f *testing.F) {
	f.Add("10.0.0.1:7076\n[fd00::1]:7076\n")
	f.Fuzz(func(t *testing.T, text string) {
		for i, addr := range parseContacts(text) {
			if _, err := netip.ParseAddrPort(addr); err != nil || i >= maxContacts {
				t.Errorf("contact %d is %q: %v", i, addr, err)
			}
		}
	})
}

func TestPortTaken(t *testing.T) {
	other, err := (&net.ListenConfig{}).ListenPacket(t.Context(), "udp", "127.0.0.78:"+ports.Port(t))
	if err != nil {
		t.Fatal(err)
	}
	metrics := prometheus.NewRegistry()
	addr := other.LocalAddr().String()
	if _, err := New(Config{Name: "a", Bind: addr, Registerer: metrics}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("got %v", err)
	}
	_ = other.Close()
	start(t, nil, "a", func(c *Config) { c.Bind, c.Registerer = addr, metrics })
}

func TestZoneArrivesLater(t *testing.T) {
	var zone atomic.Pointer[string]
	zone.Store(new(""))
	a := start(t, nil, "a", func(c *Config) { c.DefaultZone = func() string { return *zone.Load() } })
	b := start(t, nil, "b", func(c *Config) { c.Join = []string{a.Addr()} })
	zone.Store(new("east"))
	a.SwarmsChanged()
	wait.For(t, "b knows the zone of a", func() bool {
		return slices.ContainsFunc(b.Peers(), func(p Peer) bool { return p.Zone == "east" })
	})
}

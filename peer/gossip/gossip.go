package gossip

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/traffic/patience"
)

// Config says who the node is, and how it finds the first peers.
type Config struct {
	// Name is unique in the region. It is the name in the node's certificate, with the cluster's name
	// (certs.Identity.Qualify).
	Name, Zone, Rack string
	// DefaultZone returns the zone if Zone is "". Call SwarmsChanged when its answer changes. It may be nil.
	DefaultZone func() string
	// Bind is the IP:port for gossip, UDP and TCP. Port 0 takes a free one.
	Bind string
	// Advertise is the IP:port by which other peers reach Bind. "" means Bind.
	Advertise string
	// Swarm is the IP:port at which the node accepts BitTorrent peers. API is the IP:port of Handler.
	Swarm, API string
	// Join are the first peers to contact: IP:port, or HOST:port for all addresses of a host. Names are looked up again
	// at each try. Without any contact, the node waits until other peers contact it.
	Join []string
	// Contacts returns further addresses (IP:port) at which peers may gossip. It may be nil.
	Contacts func() []string
	// ContactsFile is where the node remembers some peers for its next start. "" means nowhere.
	ContactsFile string
	// Keys encrypt the gossip. The node encrypts with the first key, and reads messages with all of them. A key has 16,
	// 24 or 32 bytes. Without keys, gossip is plain text, which is for tests.
	Keys [][]byte
	// TLS is the client side of mutual TLS with other peers. nil means plain HTTP.
	TLS *tls.Config
	// Identify returns who has sent a request to Handler (certs.From). nil serves everyone.
	Identify func(*http.Request) (certs.Identity, bool)
	// SwarmKeys returns the keys of the swarms in which the node takes part.
	SwarmKeys func() []string
	// Registerer gets the metrics. nil means none.
	Registerer prometheus.Registerer
	// Logger may be nil.
	Logger *slog.Logger
	// Slack is for tests.
	Slack patience.Slack
}

// Peer is a live peer.
type Peer struct {
	Name       string
	Zone, Rack string
	Swarm, API string // IP:port
}

// Gossip is a node's part in the gossip. Its methods may be called from many goroutines.
type Gossip struct {
	cfg       Config
	log       *slog.Logger
	list      *memberlist.Memberlist
	transport *transport // of list
	addr      string
	keyring   *memberlist.Keyring
	client    *http.Client
	version   atomic.Int64  // of the node's inventory
	changed   chan struct{} // the inventory has a new version
	others    inventories
	peers     livePeers

	twin           twinWatch
	prober         *reach.Prober
	failingPeers   reach.Suspects // live peers with a port that fails, by name
	silentContacts reach.Suspects // addresses of the names in Config.Join that do not answer

	mu    sync.Mutex
	asked map[string]time.Time // when a peer was last asked for its inventory
}

// New starts to listen and to answer other peers. Run contacts them. The error says what is wrong with the
// configuration. It is syscall.EADDRINUSE if another program has the port, and then New may be called again.
func New(cfg Config) (*Gossip, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.SwarmKeys == nil {
		cfg.SwarmKeys = func() []string { return nil }
	}
	if cfg.Contacts == nil {
		cfg.Contacts = func() []string { return nil }
	}
	if cfg.DefaultZone == nil {
		cfg.DefaultZone = func() string { return "" }
	}
	g := &Gossip{
		cfg: cfg, log: cfg.Logger, changed: make(chan struct{}, 1), asked: map[string]time.Time{},
		prober: &reach.Prober{Listen: cfg.Swarm, TLS: cfg.TLS, Slack: cfg.Slack.Nodes},
		client: &http.Client{Timeout: askTimeout + cfg.Slack.Nodes, Transport: &http.Transport{
			TLSClientConfig: cfg.TLS, MaxIdleConnsPerHost: 1, MaxIdleConns: askAtOnce, IdleConnTimeout: 30 * time.Second,
		}},
	}
	// The wall time makes the inventory newer than all versions from before a restart.
	g.version.Store(time.Now().UnixNano())
	settings, err := g.settings()
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	g.transport, err = newTransport(settings.BindAddr, settings.BindPort, settings.Logger)
	if err != nil {
		return nil, fmt.Errorf("gossip at %s: %w", cfg.Bind, err)
	}
	if settings.BindPort == 0 {
		settings.BindPort = g.transport.GetAutoBindPort()
		settings.AdvertisePort = settings.BindPort
	}
	settings.Transport = g.transport
	if err := g.registerMetrics(); err != nil {
		return nil, errors.Join(fmt.Errorf("gossip: %w", err), g.transport.Shutdown())
	}
	g.list, err = memberlist.Create(settings)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("gossip at %s: %w", cfg.Bind, err), g.transport.Shutdown())
	}
	g.addr = g.list.LocalNode().Address() // read now: memberlist later changes the node under its private lock
	return g, nil
}

func (g *Gossip) registerMetrics() error {
	if g.cfg.Registerer == nil {
		return nil
	}
	peers := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "shoal_gossip_peers", Help: "Live peers that gossip knows, this one included.",
	}, func() float64 { return float64(len(g.Peers())) })
	return g.cfg.Registerer.Register(peers)
}

func (g *Gossip) zone() string { return cmp.Or(g.cfg.Zone, g.cfg.DefaultZone()) }

// settings returns memberlist's configuration: the defaults for a LAN, with some changes.
func (g *Gossip) settings() (*memberlist.Config, error) {
	if g.cfg.Name == "" {
		return nil, errors.New("the node has no name")
	}
	s := memberlist.DefaultLANConfig()
	s.Name = g.cfg.Name
	if err := g.setAddresses(s); err != nil {
		return nil, err
	}
	// A dead address in Join must not hold up the other addresses, or shutdown, for long.
	s.TCPTimeout = 2*time.Second + g.cfg.Slack.Nodes
	// Other peers take over the share of a dead one when they know that it is dead. That takes at most 2 x 4 s with up to
	// 10 nodes, and 30 s with 5,000. The default multiplier is 6.
	s.SuspicionMaxTimeoutMult = 2
	s.SuspicionMult += int(g.cfg.Slack.Nodes / s.ProbeInterval)
	// A Pod that was moved returns with the same name and a different address.
	s.DeadNodeReclaimTime = 5 * time.Second
	s.Delegate = delegate{g}
	s.Alive = delegate{g}
	s.Conflict = delegate{g}
	s.Events = delegate{g}
	s.Logger = newLogger(g.log)
	if len(g.cfg.Keys) > 0 {
		var err error
		g.keyring, err = memberlist.NewKeyring(g.cfg.Keys, g.cfg.Keys[0])
		if err != nil {
			return nil, err
		}
		s.Keyring = g.keyring
	}
	if _, err := g.metadata(memberlist.MetaMaxSize); err != nil {
		return nil, err
	}
	return s, nil
}

func (g *Gossip) setAddresses(s *memberlist.Config) error {
	bind, err := netip.ParseAddrPort(g.cfg.Bind)
	if err != nil {
		return fmt.Errorf("address %q: want IP:port", g.cfg.Bind)
	}
	s.BindAddr, s.BindPort, s.AdvertisePort = bind.Addr().String(), int(bind.Port()), int(bind.Port())
	switch {
	case g.cfg.Advertise != "":
		advertise, err := netip.ParseAddrPort(g.cfg.Advertise)
		if err != nil {
			return fmt.Errorf("advertised address %q: want IP:port", g.cfg.Advertise)
		}
		s.AdvertiseAddr, s.AdvertisePort = advertise.Addr().String(), int(advertise.Port())
	case bind.Addr().IsUnspecified():
		return fmt.Errorf("address %s is no address that others can reach: give the one to advertise too", bind)
	default:
		s.AdvertiseAddr = bind.Addr().String()
	}
	return nil
}

// Addr returns the IP:port for gossip.
func (g *Gossip) Addr() string { return g.addr }

const (
	// leaveTimeout limits the time for telling other peers that the node leaves. Without that, they need some seconds
	// to notice.
	leaveTimeout = 2 * time.Second
	// updateTimeout limits the wait until a new version of the inventory is sent. memberlist keeps sending it after the
	// timeout.
	updateTimeout = time.Second
)

// Run joins the other peers, stays with them until ctx ends, and then leaves.
func (g *Gossip) Run(ctx context.Context) error {
	var joining sync.WaitGroup
	joining.Go(func() { g.keepJoined(ctx) })
	joining.Go(func() { g.keepProbing(ctx) })
	for running := true; running; {
		select {
		case <-ctx.Done():
			running = false
		case <-g.changed:
			if err := g.list.UpdateNode(updateTimeout); err != nil {
				g.log.Debug("other peers learn later about the new inventory", "error", err)
			}
		}
	}
	joining.Wait()
	if err := g.list.Leave(leaveTimeout); err != nil {
		g.log.Debug("cannot tell other peers that the node leaves", "error", err)
	}
	g.client.CloseIdleConnections()
	return g.list.Shutdown()
}

// SwarmsChanged is called when Config.SwarmKeys starts to return different keys.
func (g *Gossip) SwarmsChanged() {
	g.version.Add(1)
	concurrent.Wake(g.changed)
}

// Peers returns the live peers, including this node.
func (g *Gossip) Peers() []Peer {
	all := g.peers.all()
	out := make([]Peer, len(all))
	for i, p := range all {
		out[i] = p.Peer
	}
	return out
}

// otherPeers returns the live peers without this node.
func (g *Gossip) otherPeers() []livePeer {
	return slices.DeleteFunc(g.peers.all(), func(p livePeer) bool { return p.Name == g.cfg.Name })
}

// hostPort joins an address and a port.
func hostPort(addr netip.Addr, port string) string { return net.JoinHostPort(addr.String(), port) }

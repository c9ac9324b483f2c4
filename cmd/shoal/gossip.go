//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/peer/gossip"
	"github.com/shoal-project/shoal/swarm"
	"github.com/shoal-project/shoal/tracker/wire"
)

// gossipFlags let peers find each other without a tracker.
type gossipFlags struct {
	bind, advertise string
	api             string
	keys            string
	join            []string
}

func (f *gossipFlags) register(fl *pflag.FlagSet) {
	fl.StringVar(&f.bind, "gossip", "", "IP:PORT (UDP and TCP) on which peers find each other without a tracker (default: off)")
	fl.StringVar(&f.advertise, "gossip-advertise", "", "IP:PORT at which other peers reach --gossip, if it is another address")
	fl.StringVar(&f.keys, "gossip-keys", "", "file of the keys that encrypt the gossip (shoal certs gossip-key); a changed file is read again (default: the keys of --issuer)")
	fl.StringVar(&f.api, "api", "", "IP:PORT on which other peers ask which pieces this one has (default: the IP of --gossip, with a free port)")
	fl.StringArrayVar(&f.join, "join", nil, "IP:PORT or NAME:PORT of a peer to contact first (repeatable)")
}

// gossipFinder finds peers by gossip. A nil *gossipFinder means that gossip is disabled. Gossip starts when the node
// has keys and its ports are free. Until then, the finder finds nobody, and the peer works with the tracker alone.
type gossipFinder struct {
	f      *peerFlags
	cfg    gossip.Config
	api    net.Listener
	gossip atomic.Pointer[gossip.Gossip]
	// obstacle says why the node cannot listen. It is nil if nothing has failed.
	obstacle atomic.Pointer[error]
	// keying is held while keys are read from the settings and passed on, so that no change is missed.
	keying sync.Mutex
}

// newGossip returns nil without --gossip. It starts to listen if it can.
func (f *peerFlags) newGossip(ctx context.Context, bt *swarm.Client) (*gossipFinder, error) {
	gf := &f.gossip
	if gf.bind == "" {
		if len(gf.join) > 0 {
			return nil, errors.New("--join has no effect without --gossip: give both")
		}
		return nil, nil //nolint:nilnil // see gossipFinder
	}
	host, port, err := net.SplitHostPort(gf.bind)
	if err != nil {
		return nil, fmt.Errorf("--gossip %q: want IP:PORT", gf.bind)
	}
	if gf.api == "" {
		gf.api = net.JoinHostPort(host, "0")
	}
	n := &gossipFinder{f: f, cfg: gossip.Config{
		Name: f.name, Zone: f.zone, DefaultZone: f.defaultZone, Rack: f.rack,
		Bind: net.JoinHostPort(host, port), Advertise: gf.advertise, Swarm: bt.Addr(),
		Join: gf.join, ContactsFile: filepath.Join(f.dir, "node", "contacts"),
		TLS: f.ClientTLS(certs.Node), Identify: f.Identify(), Registerer: f.Metrics, Logger: f.Log,
		SwarmKeys: func() []string {
			if node := f.running.peer.Load(); node != nil {
				return node.SwarmKeys()
			}
			return nil
		},
		Contacts: func() (addrs []string) {
			if port == "0" { // the ports of other nodes are not known
				return nil
			}
			for _, ip := range bt.Reached() {
				addrs = append(addrs, net.JoinHostPort(ip, port))
			}
			return addrs
		},
	}}
	switch {
	case gf.keys != "":
		if n.cfg.Keys, err = gossip.ReadKeyFile(gf.keys); err != nil {
			return nil, fmt.Errorf("--gossip-keys: %w", err)
		}
	case !f.Plaintext && f.settings == nil:
		return nil, errors.New("gossip must be encrypted: give --gossip-keys FILE (shoal certs gossip-key creates a key), or --issuer")
	}
	f.running.finder.Store(n)
	return n, n.tryToStart(ctx)
}

// usesSettings reports whether the keys come from the controller.
func (n *gossipFinder) usesSettings() bool { return n.f.gossip.keys == "" && n.f.settings != nil }

// tryToStart starts to listen, unless the keys, the node's name or the ports are not available yet. An error means
// that the flags are wrong.
func (n *gossipFinder) tryToStart(ctx context.Context) error {
	n.keying.Lock()
	defer n.keying.Unlock()
	cfg := n.cfg
	if n.usesSettings() {
		if cfg.Keys = n.f.settings.Current().GossipKeys; len(cfg.Keys) == 0 {
			return nil
		}
	}
	if bundle := n.f.Bundle(); bundle != nil {
		if errors.Is(bundle.Check(), certs.ErrNoCertificate) {
			return nil
		}
		cfg.Name = bundle.Identity().Qualify(n.f.name) // nodes of other clusters can have the same name
	}
	err := n.listen(ctx, cfg)
	if errors.Is(err, syscall.EADDRINUSE) {
		if n.obstacle.Swap(&err) == nil {
			n.f.Log.Error("gossip is off until its ports are free", "error", err)
		}
		return nil
	}
	n.obstacle.Store(nil)
	return err
}

func (n *gossipFinder) listen(ctx context.Context, cfg gossip.Config) (err error) {
	if n.api == nil {
		if n.api, err = n.f.Bind(ctx, "api", n.f.gossip.api); err != nil {
			return err
		}
	}
	cfg.API = n.api.Addr().String()
	g, err := gossip.New(cfg)
	if err != nil {
		return err
	}
	n.gossip.Store(g)
	n.f.Log.Info("listening", "what", "gossip", "addr", g.Addr())
	return nil
}

// startRetry is how often the peer tries to start gossip.
const startRetry = 500 * time.Millisecond

// run gossips, and answers other peers, until ctx ends.
func (n *gossipFinder) run(ctx context.Context, node *peer.Peer) error {
	if n == nil {
		return nil
	}
	for n.gossip.Load() == nil {
		if !retry.SleepAbout(ctx, startRetry) {
			return nil
		}
		if err := n.tryToStart(ctx); err != nil {
			return err
		}
	}
	g := n.gossip.Load()
	mux := http.NewServeMux()
	mux.Handle("/", g.Handler())
	mux.Handle(peer.NeighboursPath, node.NeighboursHandler())
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return g.Run(ctx) })
	group.Go(func() error {
		return n.f.Serve(ctx, n.api, n.f.ServerTLS(certs.Node, certs.Mirror, certs.Controller), mux)
	})
	if n.f.gossip.keys != "" {
		group.Go(func() error { return g.FollowKeyFile(ctx, n.f.gossip.keys) })
	}
	return group.Wait()
}

// applySettings passes new keys and a new zone on to the gossip.
func (n *gossipFinder) applySettings() {
	if n == nil {
		return
	}
	n.keying.Lock()
	defer n.keying.Unlock()
	g := n.gossip.Load()
	if g == nil {
		return
	}
	if n.usesSettings() {
		if err := g.SetKeys(n.f.settings.Current().GossipKeys); err != nil {
			n.f.Log.Error("the old gossip keys stay in use", "error", err)
		}
	}
	g.SwarmsChanged() // announces the zone, too
}

// problems reports ports that another program has taken, and peers that this node cannot reach.
func (n *gossipFinder) problems() []wire.Problem {
	if n == nil {
		return nil
	}
	var message string
	if err := n.obstacle.Load(); err != nil {
		message = fmt.Sprintf("gossip is off, because another program on the node has its port (%v): "+
			"end that program, or choose other ports with the Helm values peer.gossip.port and peer.gossip.apiPort", *err)
	} else if g := n.gossip.Load(); g != nil {
		if what := g.Unreachable(); what != "" {
			port := func(addr string) string {
				_, port, _ := net.SplitHostPort(addr)
				return port
			}
			message = fmt.Sprintf("cannot reach %s, so nodes may each fetch a whole model from the mirror: "+
				"allow TCP %s, TCP %s, and TCP and UDP %s between all nodes, in their firewalls and security groups",
				what, port(n.cfg.Swarm), port(n.api.Addr().String()), port(g.Addr()))
		}
	}
	if message == "" {
		return nil
	}
	return []wire.Problem{{Reason: "PeersUnreachable", Message: message}}
}

// find returns the peers that have announced key, the nearest ones first.
func (n *gossipFinder) find(ctx context.Context, key string) []gossip.Peer {
	if g := n.gossip.Load(); g != nil {
		return g.FindPeers(ctx, key)
	}
	return nil
}

// findAPIs is peer.Neighbours.Find.
func (n *gossipFinder) findAPIs(ctx context.Context, key string) (addrs []string) {
	for _, p := range n.find(ctx, key) {
		addrs = append(addrs, p.API)
	}
	return addrs
}

// FindPeers implements transfer.PeerFinder.
func (n *gossipFinder) FindPeers(ctx context.Context, key string) (all []wire.Peer) {
	for _, p := range n.find(ctx, key) {
		all = append(all, wire.Peer{Node: p.Name, Addr: p.Swarm})
	}
	return all
}

// SwarmsChanged implements transfer.PeerFinder.
func (n *gossipFinder) SwarmsChanged() {
	if g := n.gossip.Load(); g != nil {
		g.SwarmsChanged()
	}
}

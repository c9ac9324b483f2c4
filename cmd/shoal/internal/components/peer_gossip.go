//go:build linux

package components

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/peer/gossip"
	"github.com/shoal-project/shoal/peer/swarm"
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

// gossipFinder connects gossip and the peer. A nil *gossipFinder means that gossip is disabled.
type gossipFinder struct {
	f       *peerFlags
	starter gossip.Starter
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
	n := &gossipFinder{f: f}
	n.starter.ListenAPI = func(ctx context.Context) (net.Listener, error) { return f.Bind(ctx, "api", gf.api) }
	n.starter.Name = f.gossipName
	n.starter.Config = gossip.Config{
		Zone: f.zone, DefaultZone: f.defaultZone, Rack: f.rack, Slack: f.Slack,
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
	}
	switch {
	case gf.keys != "":
		if n.starter.Config.Keys, err = gossip.ReadKeyFile(gf.keys); err != nil {
			return nil, fmt.Errorf("--gossip-keys: %w", err)
		}
	case f.settings != nil:
		n.starter.Keys = func() [][]byte { return f.settings.Current().GossipKeys }
	case !f.Plaintext:
		return nil, errors.New("gossip must be encrypted: give --gossip-keys FILE (shoal certs gossip-key creates a key), or --issuer")
	}
	f.running.finder.Store(n)
	return n, n.starter.Try(ctx)
}

// gossipName is gossip.Starter.Name.
func (f *peerFlags) gossipName() (string, bool) {
	bundle := f.Bundle()
	switch {
	case bundle == nil:
		return f.name, true
	case errors.Is(bundle.Check(), certs.ErrNoCertificate):
		return "", false
	}
	return bundle.Identity().Qualify(f.name), true // nodes of other clusters can have the same name
}

// run gossips, and answers other peers, until ctx ends.
func (n *gossipFinder) run(ctx context.Context, node *peer.Peer) error {
	if n == nil {
		return nil
	}
	return n.starter.Run(ctx, func(g *gossip.Gossip, api net.Listener) error {
		mux := http.NewServeMux()
		mux.Handle("/", g.Handler())
		mux.Handle(peer.NeighboursPath, node.NeighboursHandler())
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() error { return g.Run(ctx) })
		group.Go(func() error {
			return n.f.Serve(ctx, api, n.f.ServerTLS(certs.Node, certs.Mirror, certs.Controller), mux)
		})
		if n.f.gossip.keys != "" {
			group.Go(func() error { return g.FollowKeyFile(ctx, n.f.gossip.keys) })
		}
		return group.Wait()
	})
}

func (n *gossipFinder) applySettings() {
	if n != nil {
		n.starter.SettingsChanged()
	}
}

// problems returns what gossip has found. A region without a tracker has no other way to learn of these problems.
func (n *gossipFinder) problems() (all []wire.Problem) {
	if n == nil {
		return nil
	}
	if message := n.starter.Problem(); message != "" {
		all = append(all, wire.Problem{Reason: wire.ProblemPeersUnreachable, Message: message})
	}
	g, listen := n.starter.Started(), n.starter.Config.Swarm
	if g == nil {
		return all
	}
	if twin := g.Twin(); twin != "" {
		all = append(all, wire.Problem{Reason: wire.ProblemDuplicateName, Message: reach.ExplainTwins(n.f.name, listen, twin)})
	}
	if reach.IsRoutable(listen) {
		return all
	}
	var others []string
	for _, p := range g.Peers() {
		if reach.ShortName(p.Name) != n.f.name {
			others = append(others, p.API)
		}
	}
	if message := reach.ExplainListen(listen, others...); message != "" {
		all = append(all, wire.Problem{Reason: wire.ProblemListenAddress, Message: message})
	}
	return all
}

// find returns the peers that have announced key, the nearest ones first.
func (n *gossipFinder) find(ctx context.Context, key string) []gossip.Peer {
	if g := n.starter.Started(); g != nil {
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
	if g := n.starter.Started(); g != nil {
		g.SwarmsChanged()
	}
}

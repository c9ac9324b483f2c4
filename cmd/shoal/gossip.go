//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/peer/gossip"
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
	fl.StringVar(&f.keys, "gossip-keys", "", "file of the keys that encrypt the gossip (shoal certs gossip-key); a changed file is read again")
	fl.StringVar(&f.api, "api", "", "IP:PORT on which other peers ask which pieces this one has (default: the IP of --gossip, with a free port)")
	fl.StringArrayVar(&f.join, "join", nil, "IP:PORT or NAME:PORT of a peer to contact first (repeatable)")
}

// gossipFinder finds peers by gossip. A nil *gossipFinder means that gossip is disabled.
type gossipFinder struct {
	f      *peerFlags
	gossip *gossip.Gossip
	api    net.Listener
}

// startGossip starts to listen. It returns nil without --gossip.
func (f *peerFlags) startGossip(ctx context.Context, swarmAddr string) (*gossipFinder, error) {
	gf := f.gossip
	if gf.bind == "" {
		if len(gf.join) > 0 {
			return nil, errors.New("--join has no effect without --gossip: give both")
		}
		return nil, nil //nolint:nilnil // see gossipFinder
	}
	host, _, err := net.SplitHostPort(gf.bind)
	if err != nil {
		return nil, fmt.Errorf("--gossip %q: want IP:PORT", gf.bind)
	}
	if gf.api == "" {
		gf.api = net.JoinHostPort(host, "0")
	}
	cfg := gossip.Config{
		Name: f.name, Zone: f.zone, Rack: f.rack, Bind: gf.bind, Advertise: gf.advertise, Swarm: swarmAddr,
		Join: gf.join, TLS: f.ClientTLS(certs.Node), Identify: f.Identify(), Registerer: f.Metrics, Logger: f.Log,
		SwarmKeys: func() []string {
			if node := f.running.peer.Load(); node != nil {
				return node.SwarmKeys()
			}
			return nil
		},
	}
	if f.Bundle() != nil { // nodes of other clusters can have the same name
		cfg.Name = f.Bundle().Identity().Qualify(f.name)
	}
	switch {
	case gf.keys != "":
		if cfg.Keys, err = gossip.ReadKeyFile(gf.keys); err != nil {
			return nil, fmt.Errorf("--gossip-keys: %w", err)
		}
	case !f.Plaintext:
		return nil, errors.New("gossip must be encrypted: give --gossip-keys FILE (shoal certs gossip-key creates a key)")
	}
	n := &gossipFinder{f: f}
	if n.api, err = f.Bind(ctx, "api", gf.api); err != nil {
		return nil, err
	}
	cfg.API = n.api.Addr().String()
	if n.gossip, err = gossip.New(cfg); err != nil {
		return nil, errors.Join(err, n.api.Close())
	}
	f.Log.Info("listening", "what", "gossip", "addr", n.gossip.Addr())
	return n, nil
}

func (n *gossipFinder) run(ctx context.Context) error {
	if n == nil {
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return n.gossip.Run(ctx) })
	group.Go(func() error {
		return n.f.Serve(ctx, n.api, n.f.ServerTLS(certs.Node, certs.Mirror, certs.Controller), n.gossip.Handler())
	})
	if n.f.gossip.keys != "" {
		group.Go(func() error { return n.gossip.FollowKeyFile(ctx, n.f.gossip.keys) })
	}
	return group.Wait()
}

// FindPeers implements transfer.PeerFinder.
func (n *gossipFinder) FindPeers(ctx context.Context, key string) []wire.Peer {
	found := n.gossip.FindPeers(ctx, key)
	all := make([]wire.Peer, 0, len(found))
	for _, p := range found {
		all = append(all, wire.Peer{Node: p.Name, Addr: p.Swarm})
	}
	return all
}

// SwarmsChanged implements transfer.PeerFinder.
func (n *gossipFinder) SwarmsChanged() { n.gossip.SwarmsChanged() }

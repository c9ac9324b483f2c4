package gossip

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// probeEvery is how often the node tries the ports of some peers. probeAtOnce is how many it chooses each time, in
	// addition to those that have failed before.
	probeEvery  = 5 * time.Second
	probeAtOnce = 2
	// pings is how many UDP messages in a row have to stay without an answer.
	pings = 3
)

// Unreachable says which ports of which live peers this node cannot reach, such as "port 7072/TCP of n2, n3". It
// returns "" if there are none.
func (g *Gossip) Unreachable() string { return reach.Summary(g.failures()) }

func (g *Gossip) failures() []reach.Failure {
	failures := g.failingPeers.Sure()
	// If the node has other peers, a single silent address is a dead node that the name still has.
	if silent := g.silentContacts.Sure(); len(silent) > 1 || len(g.Peers()) <= 1 {
		failures = append(failures, silent...)
	}
	return failures
}

// keepProbing tries the ports of other peers until ctx ends. Without that, a firewall would only show in the load of
// the mirror.
func (g *Gossip) keepProbing(ctx context.Context) {
	for retry.SleepAbout(ctx, probeEvery) {
		g.probePeers(ctx)
		g.askTwin(ctx)
	}
}

// probePeers probes the suspects that are still alive, and some other peers. Of the latter, only one at a time gets
// data, and only when that is due.
func (g *Gossip) probePeers(ctx context.Context) {
	suspects := g.failingPeers.KeepOnly(func(name string) bool {
		_, live := g.peers.announcedVersion(name)
		return live
	})
	others := g.otherPeers()
	chosen := len(sample(others, probeAtOnce)) // they come first now
	var probing sync.WaitGroup
	for i, p := range others {
		isSuspect := slices.Contains(suspects, p.Name)
		if i >= chosen && !isSuspect {
			continue
		}
		withData := isSuspect || g.prober.TakeTurn(time.Now())
		probing.Go(func() {
			if f := g.probe(ctx, p, withData); len(f.Ports) > 0 {
				g.failingPeers.Note(p.Name, f, time.Now())
			} else {
				g.failingPeers.Forget(p.Name)
			}
		})
	}
	probing.Wait()
}

// probe tries all ports of a peer, except TCP for gossip, by which it has joined. An accepted connection does not
// show that the peer is alive: the kernel also accepts for a frozen process.
func (g *Gossip) probe(ctx context.Context, p livePeer, withData bool) reach.Failure {
	f := reach.Failure{Node: reach.ShortName(p.Name)}
	closed := func(addr, protocol string) {
		f.Ports, f.Cause = append(f.Ports, reach.Port(addr, protocol)), reach.Cause{Kind: reach.Closed}
	}
	var moving sync.WaitGroup
	var data, api reach.Cause
	if withData {
		moving.Go(func() { data = g.prober.Probe(ctx, p.Name, p.Swarm) })
	} else if !reach.Accepts(ctx, p.Swarm) {
		closed(p.Swarm, "TCP")
	}
	if inv, err := g.requestInventory(ctx, p.Peer); err == nil {
		f.Alive = true
		g.others.merge(p.Name, inv)
	} else { // an expired certificate or a slow answer is no fault of the network
		moving.Go(func() { api = g.prober.Probe(ctx, p.Name, p.API) })
	}
	if g.answersPing(ctx, p) {
		f.Alive = true
	} else {
		closed(p.addr, "UDP")
	}
	moving.Wait()
	if api.Kind == reach.Closed {
		closed(p.API, "TCP")
	}
	switch {
	case data.Kind == reach.Closed:
		closed(p.Swarm, "TCP")
	case len(f.Ports) > 0: // closed ports come first
	case data.Kind != 0:
		f.Ports, f.Cause = []string{reach.Port(p.Swarm, "TCP")}, data
	case api.Kind == reach.Cut || api.Kind == reach.NoData: // the other kinds concern both ports
		f.Ports, f.Cause = []string{reach.Port(p.API, "TCP")}, api
	}
	return f
}

func (g *Gossip) answersPing(ctx context.Context, p livePeer) bool {
	addr, err := netip.ParseAddrPort(p.addr)
	for i := 0; err == nil && i < pings && ctx.Err() == nil; i++ {
		if _, unanswered := g.list.Ping(p.Name, net.UDPAddrFromAddrPort(addr)); unanswered == nil {
			return true
		}
	}
	return false
}

package gossip

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// probeEvery is how often the node tries the ports of some peers. probeAtOnce is how many it chooses each time, in
	// addition to those that have failed before.
	probeEvery  = 5 * time.Second
	probeAtOnce = 2
	// dialTimeout limits the wait for a TCP connection. It leaves time to repeat a lost packet.
	dialTimeout = 2 * time.Second
	// pings is how many UDP messages in a row have to stay without an answer.
	pings = 3
	// sureAfter is how many probes in a row have to fail at one port, while the peer answers at another one. A peer
	// that restarts opens and closes all its ports within a moment.
	sureAfter = 3
	// silentAfter is how long a node has to fail if it answers at no port. Gossip notices a dead node within 30 s.
	// Kubernetes needs 50 s, and its DNS may repeat an answer for another 30 s.
	silentAfter = 2 * time.Minute
	// maxSuspects is how many failing nodes are followed. A few examples are enough to find a firewall.
	maxSuspects = 4
)

// failure is the result of an attempt to reach a node.
type failure struct {
	node  string
	ports []string // such as "7072/TCP"
	alive bool     // the node has answered at another port
}

// suspect is a node whose last attempts have all failed.
type suspect struct {
	failure     // the last one
	first, last time.Time
	whileAlive  int // failures in a row with alive set
}

func (s suspect) isSure() bool {
	return s.whileAlive >= sureAfter || s.last.Sub(s.first) >= silentAfter
}

// suspects are the nodes that this node has failed to reach.
type suspects struct {
	mu    sync.Mutex
	byKey map[string]suspect
}

func (s *suspects) note(key string, f failure, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, ok := s.byKey[key]
	if !ok {
		if len(s.byKey) >= maxSuspects {
			return
		}
		known.first = now
	}
	known.failure, known.last = f, now
	known.whileAlive++
	if !f.alive {
		known.whileAlive = 0
	}
	if s.byKey == nil {
		s.byKey = map[string]suspect{}
	}
	s.byKey[key] = known
}

func (s *suspects) forget(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byKey, key)
}

// keepOnly forgets the suspects for which keep returns false. It returns the keys of the others.
func (s *suspects) keepOnly(keep func(key string) bool) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byKey, func(key string, _ suspect) bool { return !keep(key) })
	return slices.Collect(maps.Keys(s.byKey))
}

// sure returns the failures that neither a restart nor the death of a node explains.
func (s *suspects) sure() (all []failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, known := range s.byKey {
		if known.isSure() {
			all = append(all, known.failure)
		}
	}
	return all
}

// Unreachable says which ports of which live peers this node cannot reach, such as "port 7072/TCP of n2, n3". It
// returns "" if there are none.
func (g *Gossip) Unreachable() string {
	failures := g.closedPeers.sure()
	// If the node has other peers, a single silent address is a dead node that the name still has.
	if silent := g.silentContacts.sure(); len(silent) > 1 || len(g.Peers()) <= 1 {
		failures = append(failures, silent...)
	}
	var nodes, ports []string
	for _, f := range failures {
		nodes, ports = append(nodes, f.node), append(ports, f.ports...)
	}
	if len(nodes) == 0 {
		return ""
	}
	list := func(words []string) string {
		slices.Sort(words)
		return strings.Join(slices.Compact(words), ", ")
	}
	return fmt.Sprintf("port %s of %s", list(ports), list(nodes))
}

// keepProbing tries the ports of other peers until ctx ends. Without that, a firewall would only show in the load of
// the mirror.
func (g *Gossip) keepProbing(ctx context.Context) {
	var before string
	for retry.SleepAbout(ctx, probeEvery) {
		g.probePeers(ctx)
		switch now := g.Unreachable(); {
		case now == before || ctx.Err() != nil:
		case now == "":
			before = now
			g.log.Info("other peers can be reached again")
		default:
			before = now
			g.log.Warn("other peers cannot be reached", "what", now)
		}
	}
}

// probePeers probes the suspects that are still alive, and some other peers.
func (g *Gossip) probePeers(ctx context.Context) {
	others := g.otherPeers()
	names := g.closedPeers.keepOnly(func(name string) bool {
		_, live := g.peers.announcedVersion(name)
		return live
	})
	for _, p := range sample(others, probeAtOnce) {
		names = append(names, p.Name)
	}
	var probing sync.WaitGroup
	for _, p := range others {
		if !slices.Contains(names, p.Name) {
			continue
		}
		probing.Go(func() {
			if f := g.probe(ctx, p); len(f.ports) > 0 {
				g.closedPeers.note(p.Name, f, time.Now())
			} else {
				g.closedPeers.forget(p.Name)
			}
		})
	}
	probing.Wait()
}

// probe tries all ports of a peer, except TCP for gossip, by which it has joined. An accepted connection does not
// show that the peer is alive: the kernel also accepts for a frozen process.
func (g *Gossip) probe(ctx context.Context, p livePeer) failure {
	f := failure{node: p.Name[strings.LastIndex(p.Name, "/")+1:]}
	closed := func(addr, protocol string) {
		_, port, _ := net.SplitHostPort(addr)
		f.ports = append(f.ports, port+"/"+protocol)
	}
	if !accepts(ctx, p.Swarm) {
		closed(p.Swarm, "TCP")
	}
	if inv, err := g.requestInventory(ctx, p.Peer); err == nil {
		f.alive = true
		g.others.merge(p.Name, inv)
	} else if !accepts(ctx, p.API) { // an expired certificate is no closed port
		closed(p.API, "TCP")
	}
	if g.answersPing(ctx, p) {
		f.alive = true
	} else {
		closed(p.addr, "UDP")
	}
	return f
}

func accepts(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", addr)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err == nil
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

package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// joinRetryMin and joinRetryMax limit the pause between tries while the node knows no other peer.
	joinRetryMin, joinRetryMax = 500 * time.Millisecond, 30 * time.Second
	// joinAgain is how often a node that knows other peers contacts the addresses in Config.Join again. This reunites a
	// region after a network partition.
	joinAgain = time.Minute
	// joinAtOnce is how many addresses are contacted in a try. Each may take memberlist's TCPTimeout.
	joinAtOnce = 3
)

// keepJoined contacts the addresses in Config.Join from time to time, until ctx ends.
func (g *Gossip) keepJoined(ctx context.Context) {
	if len(g.cfg.Join) == 0 {
		return
	}
	pause := joinRetryMin
	var warned bool
	for {
		err := g.join(ctx)
		alone := g.list.NumMembers() <= 1
		switch {
		case err != nil && alone && !warned:
			g.log.Warn("cannot reach another peer yet", "error", err)
			warned = true
		case !alone && warned:
			g.log.Info("other peers are reached", "peers", g.list.NumMembers())
			warned = false
		}
		next := joinAgain
		if alone {
			next, pause = pause, min(2*pause, joinRetryMax)
		} else {
			pause = joinRetryMin
		}
		if !retry.SleepAbout(ctx, next) {
			return
		}
	}
}

// join contacts some of the addresses in Config.Join that belong to no known peer.
func (g *Gossip) join(ctx context.Context) error {
	addrs, err := g.joinAddresses(ctx)
	known := map[string]bool{}
	for _, p := range g.peers.all() {
		known[p.addr] = true
	}
	addrs = slices.DeleteFunc(addrs, func(addr string) bool { return known[addr] })
	if len(addrs) == 0 {
		return err
	}
	rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	_, err = g.list.Join(addrs[:min(len(addrs), joinAtOnce)])
	return err
}

// joinAddresses returns the addresses of all entries in Config.Join. The error names an entry that has no addresses.
// The other entries are returned in any case.
func (g *Gossip) joinAddresses(ctx context.Context) (all []string, err error) {
	for _, entry := range g.cfg.Join {
		host, port, splitErr := net.SplitHostPort(entry)
		if splitErr != nil {
			err = fmt.Errorf("node to join %q: want HOST:port", entry)
			continue
		}
		if n, portErr := strconv.ParseUint(port, 10, 16); portErr != nil || n == 0 {
			err = fmt.Errorf("node to join %q: want a port from 1 to 65535", entry)
			continue
		}
		if addr, notIP := netip.ParseAddr(host); notIP == nil {
			all = append(all, hostPort(addr, port))
			continue
		}
		found, lookupErr := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		if lookupErr != nil {
			err = fmt.Errorf("node to join %q: %w", entry, lookupErr)
		}
		for _, addr := range found {
			all = append(all, hostPort(addr.Unmap(), port))
		}
	}
	return all, err
}

package gossip

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/retry"
)

// joinRetry has the mean pauses between tries while the node knows no other peer.
var joinRetry = retry.Policy{Base: 500 * time.Millisecond, Max: 5 * time.Second}

const (
	// joinAgain is how often a node that knows other peers contacts the addresses in Config.Join again. This reunites a
	// region after a network partition.
	joinAgain = time.Minute
	// joinScale is the number of addresses above which the pauses grow in proportion. Otherwise 5,000 nodes would ask
	// the DNS 80 times a second for a name with 5,000 addresses.
	joinScale = 100
	// joinAtOnce is how many addresses of each kind are contacted in a try.
	joinAtOnce = 3
	// lookupTimeout limits the lookup of a name, so that a dead DNS server does not delay the other contacts for long.
	lookupTimeout = 3 * time.Second
)

// keepJoined contacts other peers from time to time, until ctx ends.
func (g *Gossip) keepJoined(ctx context.Context) {
	remembered := contactsFile{path: g.cfg.ContactsFile, log: g.log}
	remembered.load()
	var failures int
	var warned bool
	for {
		listed, err := g.join(ctx, remembered.addrs)
		others := g.otherPeers()
		remembered.update(others)
		switch alone := len(others) == 0; {
		case err != nil && alone && !warned:
			g.log.Warn("cannot reach another peer yet", "error", err)
			warned = true
		case !alone && warned:
			g.log.Info("other peers are reached", "peers", len(others))
			warned = false
		}
		next := joinAgain
		if len(others) == 0 {
			next = joinRetry.Backoff(failures)
			failures++
		} else {
			failures = 0
		}
		if !retry.SleepAbout(ctx, next*time.Duration(max(1, listed/joinScale))) {
			return
		}
	}
}

// join contacts some addresses that belong to no known peer: those of Config.Join, of Config.Contacts, and remembered
// ones. It returns how many addresses Config.Join has.
func (g *Gossip) join(ctx context.Context, remembered []string) (listed int, err error) {
	given, named, err := g.joinAddresses(ctx)
	listed = len(given) + len(named)
	known := map[string]bool{g.addr: true}
	for _, p := range g.peers.all() {
		known[p.addr] = true
	}
	unknown := func(addrs []string) []string {
		return slices.DeleteFunc(slices.Clone(addrs), func(addr string) bool { return known[addr] })
	}
	named = unknown(named)
	tries := g.silentContacts.KeepOnly(func(addr string) bool { return slices.Contains(named, addr) })
	for _, addrs := range [][]string{named, unknown(given), unknown(remembered), unknown(g.cfg.Contacts())} {
		tries = append(tries, sample(addrs, joinAtOnce)...)
	}
	slices.Sort(tries)
	tries = slices.Compact(tries)
	errs := make([]error, len(tries))
	var trying sync.WaitGroup
	for i, addr := range tries {
		trying.Go(func() {
			_, errs[i] = g.list.Join([]string{addr})
			// Only a name vouches for its addresses: Kubernetes removes those of dead nodes.
			if errs[i] != nil && slices.Contains(named, addr) {
				host, _, _ := net.SplitHostPort(addr)
				closed := reach.Failure{Node: host, Ports: []string{reach.Port(addr, "TCP")}, Cause: reach.Cause{Kind: reach.Closed}}
				g.silentContacts.Note(addr, closed, time.Now())
			} else {
				g.silentContacts.Forget(addr)
			}
		})
	}
	trying.Wait()
	return listed, errors.Join(err, errors.Join(errs...))
}

// sample returns at most n of the items, at random. It changes their order.
func sample[T any](items []T, n int) []T {
	rand.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items[:min(len(items), n)]
}

// joinAddresses returns the addresses in Config.Join, and the addresses of the names there. The error names an entry
// that has no addresses. The other entries are returned in any case.
func (g *Gossip) joinAddresses(ctx context.Context) (given, named []string, err error) {
	// On nodes with both kinds of addresses, peers listen on one kind only.
	family := "ip6"
	if own, err := netip.ParseAddrPort(g.addr); err == nil && own.Addr().Is4() {
		family = "ip4"
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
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
			given = append(given, hostPort(addr, port))
			continue
		}
		found, lookupErr := net.DefaultResolver.LookupNetIP(ctx, family, host)
		if lookupErr != nil {
			err = fmt.Errorf("node to join %q: %w", entry, lookupErr)
		}
		for _, addr := range found {
			named = append(named, hostPort(addr.Unmap(), port))
		}
	}
	return given, named, err
}

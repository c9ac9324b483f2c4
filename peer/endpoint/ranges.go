package endpoint

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"time"
)

// addressRange is a class of addresses in containerd's destination policy (github.com/containerd/callscreen, class.go).
// Only those in which companies and clouds run registries are told apart.
type addressRange int

const (
	otherRange   addressRange = iota // public addresses, and all others
	privateRange                     // RFC 1918 and RFC 4193
	sharedRange                      // 100.64.0.0/10, RFC 6598
)

func rangeOf(ip netip.Addr) addressRange {
	switch ip = ip.Unmap(); {
	case ip.IsPrivate():
		return privateRange
	case netip.MustParsePrefix("100.64.0.0/10").Contains(ip):
		return sharedRange
	}
	return otherRange
}

// NodeAddresses returns one address of this machine for each range in which a token service may need it. It prefers the
// address `main`, which is the most likely one to stay, and to be in containerd's NO_PROXY.
func NodeAddresses(main netip.Addr) []netip.Addr {
	all := []netip.Addr{main}
	addrs, _ := net.InterfaceAddrs() // without them, main has to do
	for _, addr := range addrs {
		if prefix, err := netip.ParsePrefix(addr.String()); err == nil {
			all = append(all, prefix.Addr())
		}
	}
	var chosen []netip.Addr
	for _, ip := range all {
		if _, has := addressIn(rangeOf(ip), chosen); !has && rangeOf(ip) != otherRange {
			chosen = append(chosen, ip.Unmap())
		}
	}
	return chosen
}

// addressIn returns the first of the addresses that is in a range.
func addressIn(r addressRange, all []netip.Addr) (netip.Addr, bool) {
	if i := slices.IndexFunc(all, func(ip netip.Addr) bool { return rangeOf(ip) == r }); i >= 0 {
		return all[i], true
	}
	return netip.Addr{}, false
}

// lookupTime limits how long the first pull from a registry waits for a name server.
const lookupTime = 2 * time.Second

// rangeOfHost returns the range that has all addresses of a host. It is otherRange if there is none, or if the addresses
// are not known.
func (c *RoutesConfig) rangeOfHost(ctx context.Context, host string) addressRange {
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	all, err := c.Lookup(ctx, "ip", host)
	if err != nil || len(all) == 0 {
		return otherRange
	}
	first := rangeOf(all[0])
	if slices.ContainsFunc(all, func(ip netip.Addr) bool { return rangeOf(ip) != first }) {
		return otherRange
	}
	return first
}

// leadsIntoNode reports whether a registry elsewhere names a token service on loopback. containerd's policy refuses that
// from the registry, but would follow it from an endpoint that is on loopback itself.
func (c *RoutesConfig) leadsIntoNode(ctx context.Context, registry, challenge string) bool {
	if c.Lookup == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	isOnNode := func(at url.URL) bool {
		all, _ := c.Lookup(ctx, "ip", at.Hostname()) // behind a proxy, a node may know no names
		return slices.ContainsFunc(all, netip.Addr.IsLoopback)
	}
	realms := realmPattern.FindAllString(challenge, 2) // of several, containerd might take another than the first
	return (len(realms) > 1 || isOnNode(realmOf(challenge))) && !isOnNode(url.URL{Host: registry})
}

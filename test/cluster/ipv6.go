package cluster

import (
	"context"
	"net/netip"
	"strings"
)

// ipv6Range has the unique local addresses of the world (RFC 4193). Their last 32 bits are an IPv4 address, so one plan
// of addresses serves both families.
const ipv6Range = "fd53:686f:616c::"

// ipv6 returns the IPv6 counterpart of an IPv4 address or range of the world.
func ipv6(v4 string) string {
	ip, _, isRange := strings.Cut(v4, "/")
	addr := netip.MustParseAddr(ipv6Range + ip)
	if !isRange {
		return addr.String()
	}
	return netip.PrefixFrom(addr, 96+netip.MustParsePrefix(v4).Bits()).String()
}

// address returns an IPv4 address or range of the world in the cluster's family.
func (o Options) address(v4 string) string {
	if o.IPv6 {
		return ipv6(v4)
	}
	return v4
}

// addIPv6 returns the command that gives an interface the counterpart of its IPv4 address. Without nodad, programs
// could not listen on it for a second or two.
func addIPv6(v4, dev string) string {
	return "ip addr replace " + ipv6(v4+"/16") + " dev " + dev + " nodad"
}

// connectIPv6 gives the router and this machine IPv6 addresses.
func (w *World) connectIPv6(ctx context.Context) error {
	if err := w.net.run(ctx, addIPv6(w.cfg.Slot.routerIP(), "br0")); err != nil {
		return err
	}
	if err := w.net.forwardIPv6(ctx); err != nil {
		return err
	}
	return run(ctx, strings.Fields(addIPv6(w.cfg.Slot.machineIP(), w.cfg.Slot.device()))...)
}

// cableIPv6 adds IPv6 to the connection that cable has made.
func (h *host) cableIPv6(ctx context.Context) error {
	return h.run(ctx, addIPv6(h.ip, "eth0"), "ip -6 route add default via "+ipv6(h.world.cfg.Slot.routerIP()))
}

func (h *host) forwardIPv6(ctx context.Context) error {
	return run(ctx, h.inside("/bin/sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/all/forwarding")...)
}

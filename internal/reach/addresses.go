package reach

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// IsRoutable reports whether an IP:port can lead to its machine from any other. Private addresses count.
func IsRoutable(addr string) bool {
	parsed, err := netip.ParseAddrPort(addr)
	return err == nil && parsed.Addr().IsGlobalUnicast() && parsed.Addr().Zone() == ""
}

// ExplainListen says why the IP:port at which a node exchanges pieces is useless to the rest of its region. It returns
// "" if it is not. others are the IP:port of the tracker or of other nodes, as far as they are known.
func ExplainListen(listen string, others ...string) string {
	return explainListen(listen, others, ownAddresses)
}

func explainListen(listen string, others []string, own func() []netip.Addr) string {
	parsed, err := netip.ParseAddrPort(listen)
	if err != nil || IsRoutable(listen) {
		return ""
	}
	var why string
	switch ip := parsed.Addr(); {
	case !slices.ContainsFunc(others, isBeyond(ip, own())):
		return ""
	case ip.IsUnspecified():
		why = "which names no machine"
	case ip.IsLoopback():
		why = "which only this machine reaches"
	default:
		why = "which is valid only on one link"
	}
	return fmt.Sprintf("the peer tells other nodes the address %s, %s, so nodes may each fetch a whole model from the mirror: "+
		"start it with --listen IP:%d, with the IP address at which they reach this machine", listen, why, parsed.Port())
}

// isBeyond returns a function that reports whether the process at an IP:port has no use for the address listen of
// this machine, whose addresses are own.
func isBeyond(listen netip.Addr, own []netip.Addr) func(other string) bool {
	return func(other string) bool {
		parsed, err := netip.ParseAddrPort(other)
		if err != nil {
			return false
		}
		if listen.IsUnspecified() || listen.Zone() != "" {
			return true // the tracker refuses these also from its own machine
		}
		ip := parsed.Addr().Unmap().WithZone("")
		isHere := ip.IsLoopback() || ip.IsUnspecified() || slices.Contains(own, ip)
		isOnLink := listen.IsLinkLocalUnicast() && ip.IsLinkLocalUnicast()
		return !isHere && !isOnLink
	}
}

// ownAddresses returns the IP addresses of this machine, or none if the system does not tell them.
func ownAddresses() (all []netip.Addr) {
	addrs, _ := net.InterfaceAddrs()
	for _, addr := range addrs {
		if prefix, err := netip.ParsePrefix(addr.String()); err == nil {
			all = append(all, prefix.Addr())
		}
	}
	return all
}

// ExplainTwins tells users that the peers at these addresses have the same name.
func ExplainTwins(name string, addrs ...string) string {
	slices.Sort(addrs)
	return fmt.Sprintf("the peers at %s and at %s both run as %s, so they count as one node: "+
		"stop one of them, or give it its own --name and certificate", joinOnce(addrs[:len(addrs)-1], ", "), addrs[len(addrs)-1], name)
}

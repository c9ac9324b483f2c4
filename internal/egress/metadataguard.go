package egress

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
)

// This file keeps the clients of sources and registries away from the services from which a machine
// gets its cloud credentials. Users choose the addresses of these clients, and see what they
// receive. The clouds' own libraries have other clients.

var services = []netip.Addr{
	netip.MustParseAddr("169.254.169.254"), // most clouds
	netip.MustParseAddr("169.254.169.252"), // Workload Identity of GKE
	netip.MustParseAddr("169.254.170.2"),   // tasks of Amazon ECS
	netip.MustParseAddr("169.254.170.23"),  // EKS Pod Identity
	netip.MustParseAddr("fd00:ec2::23"),    // the same
	netip.MustParseAddr("fd00:ec2::254"),   // AWS
	netip.MustParseAddr("fd20:ce::254"),    // Google Cloud
	netip.MustParseAddr("100.100.100.200"), // Alibaba Cloud
	netip.MustParseAddr("168.63.129.16"),   // Azure
}

// ErrMetadataService is wrapped by the errors of Control. Another try does not help.
var ErrMetadataService = errors.New("it is a cloud's metadata service, from which Shoal reads no model")

// IsMetadata reports whether an address is that of such a service.
func IsMetadata(ip netip.Addr) bool { return slices.Contains(services, ip.Unmap().WithZone("")) }

// RefuseMetadata is for net.Dialer.Control. It sees the resolved address of each connection, so neither a name nor a redirect
// gets around it.
func RefuseMetadata(_, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	if IsMetadata(at.Addr()) {
		return fmt.Errorf("%s: %w", at.Addr(), ErrMetadataService)
	}
	return nil
}

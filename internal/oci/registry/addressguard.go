package registry

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/egress"
)

// depth says how internal an address is.
type depth int

const (
	public depth = iota
	// private addresses belong to a private network, whose services often trust every client in it.
	private
	// local addresses belong to the machine, or to services that give a machine its credentials.
	local
)

// sharedAddresses (RFC 6598) are private, too: clouds use them for their own services.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

func depthOf(ip netip.Addr) depth {
	ip = ip.Unmap()
	switch {
	case ip.IsLoopback(), ip.IsLinkLocalUnicast(), ip.IsUnspecified(), egress.IsMetadata(ip):
		return local
	case ip.IsPrivate(), sharedAddresses.Contains(ip):
		return private
	}
	return public
}

// addressGuard refuses connections to hosts that are more internal than the registry. A registry can name other
// hosts: in a redirect, or as its token service. A hostile one could name an internal service, and users would get
// that service's answer as an image. If the registry is configured, it may also name private addresses.
type addressGuard struct {
	registry   string // host:port
	configured bool   // somebody has configured the registry, so it is trusted more

	mu    sync.Mutex
	known bool
	depth depth // of the registry's own address
}

func newAddressGuard(registry string, plainHTTP, configured bool) *addressGuard {
	if _, _, err := net.SplitHostPort(registry); err != nil {
		port := "443"
		if plainHTTP {
			port = "80"
		}
		registry = net.JoinHostPort(strings.Trim(registry, "[]"), port)
	}
	return &addressGuard{registry: registry, configured: configured}
}

// internalAddressError means that a registry named a host with an internal address.
type internalAddressError struct{ host, ip string }

// Error implements error.
func (e *internalAddressError) Error() string {
	return fmt.Sprintf("the registry leads to %s, which has the internal address %s", e.host, e.ip)
}

// proxied is the context key that marks requests sent through a proxy. Their connections go to the proxy's address,
// which is not checked.
type proxied struct{}

// dial is the transport's DialContext.
func (g *addressGuard) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 10 * time.Second, KeepAlive: 15 * time.Second, Control: egress.RefuseMetadata}
	toRegistry := strings.EqualFold(addr, g.registry)
	if !toRegistry && ctx.Value(proxied{}) == nil {
		dialer.Control = func(network, address string, c syscall.RawConn) error {
			return cmp.Or(g.check(addr, address), egress.RefuseMetadata(network, address, c))
		}
	}
	conn, err := dialer.DialContext(ctx, network, addr)
	if err == nil && toRegistry {
		g.noteRegistry(conn.RemoteAddr().String())
	}
	return conn, err
}

// noteRegistry records an address of the registry. If the registry has several, the most public one counts. Otherwise,
// the owner of its DNS name could add the internal address of another machine, and the registry could then redirect to
// internal services.
func (g *addressGuard) noteRegistry(address string) {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if d := depthOf(at.Addr()); !g.known || d < g.depth {
		g.known, g.depth = true, d
	}
}

// check returns an *internalAddressError if the registry may not name a host with this address.
func (g *addressGuard) check(host, address string) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	allowed := g.depth
	if g.configured {
		allowed = max(allowed, private)
	}
	if depthOf(at.Addr()) > allowed {
		return &internalAddressError{host, at.Addr().String()}
	}
	return nil
}

// Package utp replaces github.com/anacrolix/go-utp, which anacrolix/torrent imports for the uTP transport (BEP 29).
// The version that anacrolix/torrent 1.62 pins is not available from every module proxy, and earlier versions of the
// library lack fixes for remote crashes. Shoal does not need uTP: it is slower than TCP next to other traffic, and does
// not support TLS. The price is that "go install ...@version" refuses Shoal, like any module with a replace directive.
//
// Every constructor returns ErrDisabled. Package swarm also sets DisableUTP. go.mod has the replace directive.
package utp

import (
	"context"
	"errors"
	"log/slog"
	"net"
)

// ErrDisabled is the error of all constructors.
var ErrDisabled = errors.New("utp: not built in, Shoal uses TCP only")

// Default is the name of this implementation in the library's messages.
const Default = "disabled"

// FirewallCallback decides whether an incoming packet from addr is dropped.
type FirewallCallback func(addr net.Addr) bool

// Option is an option of NewSocket.
type Option func()

// Socket has the methods that the library calls.
type Socket interface {
	net.PacketConn
	Accept() (net.Conn, error)
	Addr() net.Addr
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
	SetFirewallCallback(f FirewallCallback)
}

// WithLogger is accepted and ignored.
func WithLogger(*slog.Logger) Option { return func() {} }

// NewSocket always fails with ErrDisabled.
func NewSocket(string, string, ...Option) (Socket, error) { return nil, ErrDisabled }

// NewSocketFromPacketConn always fails with ErrDisabled.
func NewSocketFromPacketConn(net.PacketConn, ...Option) (Socket, error) { return nil, ErrDisabled }

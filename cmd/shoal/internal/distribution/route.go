package distribution

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/cmd/shoal/internal/portforward"
	"github.com/shoal-project/shoal/internal/builtin"
)

// This file chooses the way to the built-in registry: its Service, or a tunnel of the API server.

type dialFunc = func(context.Context) (net.Conn, error)

// serviceTimeout limits the first handshake with the Service. A NetworkPolicy drops packets silently.
const serviceTimeout = 2 * time.Second

// routeTo returns how to connect to the registry in a namespace. A Pod of the same cluster takes the
// Service: the tunnel is slow, and would carry each checkpoint through the API server.
func (r *distribution) routeTo(ctx context.Context, namespace string, config *tls.Config) (dialFunc, error) {
	ownCluster := "https://" + net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	if r.config.Host == ownCluster {
		service := net.JoinHostPort(builtin.Name+"."+namespace+".svc", strconv.Itoa(builtin.Port))
		// Only a handshake shows that the registry answers: the proxy of a service mesh accepts everything.
		conn, err := (&tls.Dialer{NetDialer: &net.Dialer{Timeout: serviceTimeout}, Config: config}).DialContext(ctx, "tcp", service)
		if err == nil {
			conn.Close()
			return builtin.DialTo(service), nil
		}
		fmt.Fprintf(r.Progress, "note: the files pass the API server, which is slow. Let this Pod reach %s (%v)\n", service, err)
	}
	tunnel, err := portforward.New(r.config, namespace, builtin.Pod, builtin.Port)
	return func(ctx context.Context) (net.Conn, error) {
		conn, err := tunnel.Dial(ctx)
		if err != nil && ctx.Err() == nil { // usually the Pod restarts
			err = fmt.Errorf("%w: %s", syscall.ECONNREFUSED, err.Error())
		}
		return conn, err
	}, err
}

// Package ports reserves ports for tests that need an address while nobody listens at it: before a server starts, between
// two of its runs, or to be refused. All other tests listen on port 0.
//
// A port that the kernel has chosen is no good for this. Once it is closed, any listener or connection may get it.
package ports

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"testing"
)

// By default, Linux, macOS and Windows choose no port below 32768. The ports from first on form pairs: a process that
// listens on the odd port owns the even one. So a reservation holds among processes, and ends when its process dies.
const (
	first = 20000
	pairs = 5000
)

// guards keeps the listeners from the garbage collector, which would close them.
var guards struct {
	sync.Mutex
	all []net.Listener
}

// Reserve returns n ports for TCP and UDP. They belong to this process until it ends.
func Reserve(ctx context.Context, n int) ([]int, error) {
	return reserve(ctx, n, rand.N(pairs))
}

// Port reserves one port.
func Port(t testing.TB) string {
	t.Helper()
	reserved, err := Reserve(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	return strconv.Itoa(reserved[0])
}

func reserve(ctx context.Context, n, fromPair int) (reserved []int, err error) {
	for i := 0; len(reserved) < n; i++ {
		if i == pairs {
			return nil, fmt.Errorf("too few free ports from %d to %d: %w", first, first+2*pairs-1, err)
		}
		port := first + 2*((fromPair+i)%pairs)
		if err = take(ctx, port); err == nil {
			reserved = append(reserved, port)
		}
	}
	return reserved, nil
}

func take(ctx context.Context, port int) error {
	guard, err := new(net.ListenConfig).Listen(ctx, "tcp", loopback(port+1))
	if err != nil {
		return err
	}
	// Another program may use the port. Listening on it would tell, but a child that is being started would inherit that
	// listener, and keep it open for a moment after it is closed here.
	if conn, err := new(net.Dialer).DialContext(ctx, "tcp", loopback(port)); err == nil {
		_, _ = conn.Close(), guard.Close()
		return fmt.Errorf("port %d is in use", port)
	}
	guards.Lock()
	defer guards.Unlock()
	guards.all = append(guards.all, guard)
	return nil
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

package faults

import (
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
)

// Network is an HTTP server that is reached without sockets, so that a test with testing/synctest can let minutes pass.
type Network struct {
	accepted chan net.Conn
	closed   chan struct{}
	close    func()
	opened   atomic.Int64
}

type numberKey struct{}

// Serve runs handler until the test ends.
func Serve(t *testing.T, handler http.Handler) *Network {
	n := &Network{accepted: make(chan net.Conn), closed: make(chan struct{})}
	n.close = sync.OnceFunc(func() { close(n.closed) })
	server := &http.Server{Handler: handler, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		return context.WithValue(ctx, numberKey{}, int(n.opened.Add(1)))
	}
	var running sync.WaitGroup
	server.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			running.Add(1)
		case http.StateClosed, http.StateHijacked:
			running.Done()
		default:
		}
	}
	running.Go(func() { _ = server.Serve(listener{n}) }) // ends when the server is closed
	t.Cleanup(func() {
		_ = server.Close()
		running.Wait()
	})
	return n
}

// Connection returns the number of the connection on which a Network got a request. The first one has number 1.
func Connection(r *http.Request) int {
	number, _ := r.Context().Value(numberKey{}).(int)
	return number
}

// Connections returns how many connections were opened.
func (n *Network) Connections() int { return int(n.opened.Load()) }

// Dial opens a connection to the server.
func (n *Network) Dial(context.Context) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case n.accepted <- far:
		return near, nil
	case <-n.closed:
		return nil, net.ErrClosed
	}
}

// Transport returns a transport that sends all requests to the server.
func (n *Network) Transport() *http.Transport {
	return &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return n.Dial(ctx) }}
}

type listener struct{ *Network }

func (l listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l listener) Close() error {
	l.close()
	return nil
}

func (listener) Addr() net.Addr { return &net.TCPAddr{} }

// Apply returns a writer that sends the answer to r with a fault.
func (f Fault) Apply(w http.ResponseWriter, r *http.Request) *Writer {
	return &Writer{ResponseWriter: w, Request: r, Fault: f, Counter: new(atomic.Int64)}
}

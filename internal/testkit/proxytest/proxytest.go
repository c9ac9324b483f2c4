// Package proxytest is a forward proxy for tests. It speaks HTTP and SOCKS5, and connects only to loopback: for
// registry.test:5000, it dials 127.0.0.1:5000. So a request for such a name arrives only through the proxy.
package proxytest

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// Proxy is a running proxy.
type Proxy struct {
	// Addr is its HOST:PORT.
	Addr string
	// Requests counts what it was asked for. A tunnel counts once.
	Requests atomic.Int64

	tunnels sync.WaitGroup
}

// variables are those that the rule for proxies reads, in upper case.
func variables() []string { return []string{"HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"} }

// Setenv empties all proxy variables for a test, and then sets those given as NAME=VALUE.
func Setenv(t testing.TB, pairs ...string) {
	for _, pair := range Environ(pairs...) {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
}

// Environ is Setenv for the end of exec.Cmd.Env.
func Environ(pairs ...string) (env []string) {
	for _, name := range variables() {
		env = append(env, name+"=", strings.ToLower(name)+"=")
	}
	return append(env, pairs...)
}

// Rename returns HOST:PORT or a URL of a server on loopback with another host.
func Rename(address, host string) string { return strings.Replace(address, "127.0.0.1", host, 1) }

// Start starts an HTTP proxy. Unless refusal is 0, it answers each request with that status.
func Start(t *testing.T, refusal int) *Proxy {
	p, ctx := &Proxy{}, t.Context() // a tunnel outlives its request
	forward := &httputil.ReverseProxy{
		Rewrite: func(*httputil.ProxyRequest) {},
		Transport: &http.Transport{
			DialContext:       func(ctx context.Context, _, target string) (net.Conn, error) { return dial(ctx, target) },
			DisableKeepAlives: true,
		},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.Requests.Add(1)
		switch {
		case refusal != 0:
			http.Error(w, "<html>refused</html>", refusal)
		case r.Method != http.MethodConnect:
			forward.ServeHTTP(w, r)
		default:
			p.tunnels.Add(1)
			defer p.tunnels.Done()
			if client, _, err := http.NewResponseController(w).Hijack(); err == nil {
				tunnel(ctx, client, r.Host, "HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 502 Bad Gateway\r\n\r\n")
			}
		}
	}))
	t.Cleanup(func() {
		server.Close()
		p.tunnels.Wait()
	})
	p.Addr = server.Listener.Addr().String()
	return p
}

// StartSOCKS starts a proxy of RFC 1928, without logins and only for host names.
func StartSOCKS(t *testing.T) *Proxy {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{Addr: listener.Addr().String()}
	p.tunnels.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			p.Requests.Add(1)
			p.tunnels.Go(func() { serveSOCKS(t.Context(), client) })
		}
	})
	t.Cleanup(func() {
		listener.Close()
		p.tunnels.Wait()
	})
	return p
}

func serveSOCKS(ctx context.Context, client net.Conn) {
	read := func(n byte) []byte {
		b := make([]byte, n)
		_, _ = io.ReadFull(client, b) // zeros lead to port 0, which cannot be dialled
		return b
	}
	read(read(2)[1]) // the methods
	_, _ = io.WriteString(client, "\x05\x00")
	host := read(read(5)[4])
	port := binary.BigEndian.Uint16(read(2))
	const noAddress = "\x00\x01\x00\x00\x00\x00\x00\x00"
	tunnel(ctx, client, string(host)+":"+strconv.Itoa(int(port)), "\x05\x00"+noAddress, "\x05\x05"+noAddress)
}

func dial(ctx context.Context, target string) (net.Conn, error) {
	_, port, _ := net.SplitHostPort(target)
	return new(net.Dialer).DialContext(ctx, "tcp", "127.0.0.1:"+port)
}

// tunnel sends the client one of two replies. It then copies until the server closes, or ctx ends.
func tunnel(ctx context.Context, client net.Conn, target, connected, failed string) {
	defer client.Close()
	server, err := dial(ctx, target)
	if err != nil {
		_, _ = io.WriteString(client, failed)
		return
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	_, _ = io.WriteString(client, connected)
	var up sync.WaitGroup
	up.Go(func() {
		_, _ = io.Copy(server, client)
		server.Close()
	})
	_, _ = io.Copy(client, server)
	client.Close()
	up.Wait()
}

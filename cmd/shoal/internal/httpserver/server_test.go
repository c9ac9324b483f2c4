package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// serve runs a server until the test ends, and returns its address.
func serve(t *testing.T, cfg Config) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Handler == nil {
		cfg.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") })
	}
	cfg.Logger = slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- Serve(ctx, l, cfg, time.Second) }()
	t.Cleanup(func() {
		cancel()
		if err := wait.Receive(t, "the server stops", ended); err != nil {
			t.Error(err)
		}
	})
	return l.Addr().String()
}

// newClient returns a client with one connection.
func newClient(t *testing.T, config *tls.Config) *http.Client {
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: config, MaxConnsPerHost: 1}}
	t.Cleanup(c.CloseIdleConnections)
	return c
}

func get(t *testing.T, c *http.Client, url string, header ...string) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// TestLongHeader: a long token is accepted, and a header of more than 16 KiB is not.
func TestLongHeader(t *testing.T) {
	url := "http://" + serve(t, Config{})
	if status, _ := get(t, newClient(t, nil), url, "Authorization", strings.Repeat("x", 12<<10)); status != http.StatusOK {
		t.Errorf("a long token: %d", status)
	}
	if status, _ := get(t, newClient(t, nil), url, "Authorization", strings.Repeat("x", 32<<10)); status != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("a header of 32 KiB: %d", status)
	}
}

// TestConnectionsOfACertificate: a certificate with too many connections gets status 503, and others are served.
func TestConnectionsOfACertificate(t *testing.T) {
	ca := filepath.Join(t.TempDir(), "ca")
	if err := certs.CreateCA(ca); err != nil {
		t.Fatal(err)
	}
	load := func(id certs.Identity) *certs.Bundle {
		dir := filepath.Join(t.TempDir(), "leaf")
		if err := certs.Issue(ca, dir, id); err != nil {
			t.Fatal(err)
		}
		b, err := certs.Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	gate := make(chan struct{})
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/long" {
			http.NewResponseController(w).Flush()
			<-gate
		}
	})
	url := "https://" + serve(t, Config{Handler: handler, PerCaller: 2, TLS: load(certs.Identity{Role: certs.Mirror}).Server(certs.Node)})
	many, other := load(certs.Identity{Role: certs.Node, Name: "n1"}).Client(certs.Mirror), load(certs.Identity{Role: certs.Node, Name: "n2"}).Client(certs.Mirror)
	defer close(gate)
	ctx, cancel := context.WithTimeout(t.Context(), idleTime/2) // before idle connections end by themselves
	defer cancel()
	for i, path := range []string{"/", "/", "/", "/", "/", "/long", "/long"} { // idle connections make room
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		// A client can have its answer before the server counts the connection as idle. The next client then asks again.
		client := newClient(t, many)
		resp, err := client.Do(req)
		for err == nil && resp.StatusCode == http.StatusServiceUnavailable {
			resp.Body.Close()
			resp, err = client.Do(req)
		}
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("connection %d: %v %v", i+1, resp, err)
		}
		defer resp.Body.Close()
	}
	if status, body := get(t, newClient(t, many), url); status != http.StatusServiceUnavailable || !strings.Contains(body, "node/n1 has too many connections") {
		t.Errorf("the third connection in use: %d %s", status, body)
	}
	if status, body := get(t, newClient(t, other), url); status != http.StatusOK {
		t.Errorf("another certificate: %d %s", status, body)
	}
}

// TestSilentConnections: if too many connections have sent no request, the oldest is closed.
func TestSilentConnections(t *testing.T) {
	addr := serve(t, Config{MaxWithoutRequest: 2})
	var dialer net.Dialer
	var conns []net.Conn
	for range 3 {
		conn, err := dialer.DialContext(wait.Context(t), "tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	if n, err := conns[0].Read(make([]byte, 1)); err == nil {
		t.Errorf("the oldest connection gets %d bytes", n)
	}
	if status, _ := get(t, newClient(t, nil), "http://"+addr); status != http.StatusOK {
		t.Errorf("another client: %d", status)
	}
}

// TestReadersHaveToMove: an answer fails if its client stops reading or is far too slow, but not if it is long or
// begins late.
func TestReadersHaveToMove(t *testing.T) {
	for _, tt := range []struct {
		name  string
		pause time.Duration // after each KiB that the client reads
		late  time.Duration // before the answer begins
		ends  bool
	}{
		{name: "stops", pause: time.Hour, ends: true},
		{name: "a byte a second", pause: 1000 * time.Second, ends: true},
		{name: "half of the lowest rate", pause: time.Second / 8, ends: true},
		{name: "slow", pause: 50 * time.Millisecond},
		{name: "after a long poll", pause: time.Millisecond, late: time.Hour},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				conn, gone := &limitedConn{Conn: near, credit: maxWriteWait}, make(chan struct{})
				defer func() {
					conn.Close()
					<-gone
				}()
				go func() {
					defer close(gone)
					defer far.Close()
					for buf := make([]byte, 1<<10); ; time.Sleep(tt.pause) {
						if _, err := io.ReadFull(far, buf); err != nil {
							return
						}
					}
				}()
				var err error
				for range 1000 { // 16 MiB: slowly, more than ten minutes
					time.Sleep(tt.late / 1000)
					if _, err = conn.Write(make([]byte, 16<<10)); err != nil {
						break
					}
				}
				if ended := errors.Is(err, os.ErrDeadlineExceeded); ended != tt.ends {
					t.Errorf("the answer ends with %v", err)
				}
			})
		})
	}
}

// TestServerLimitsReaders: a server's connections have the limits that TestReadersHaveToMove checks.
func TestServerLimitsReaders(t *testing.T) {
	addr := serve(t, Config{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		conn := r.Context().Value(connKey{})
		if _, limited := conn.(*limitedConn); !limited {
			t.Errorf("the connection is a %T", conn)
		}
	})})
	get(t, newClient(t, nil), "http://"+addr)
}

// TestConnectionsOfAnAddress: an address without a certificate may use four times as many connections as a certificate.
func TestConnectionsOfAnAddress(t *testing.T) {
	url := "http://" + serve(t, Config{PerCaller: 1, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})})
	for i, want := range []int{200, 200, 200, 200, 503} {
		req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, url, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := newClient(t, nil).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("connection %d: status %d, want %d", i+1, resp.StatusCode, want)
		}
	}
}

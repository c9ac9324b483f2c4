package certs

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// expecting returns a Bundle without a certificate, and the Renewer that gets one. The certificate is valid for life.
func expecting(t *testing.T, ca *Authority, id Identity, life time.Duration) (*Bundle, *Renewer) {
	r := &Renewer{
		Dir: t.TempDir(), Identity: id, Log: slog.New(slog.DiscardHandler),
		Authorities: func() ([]byte, error) { return ca.CertPEM(), nil }, Request: newIssuer(t, &ca, life, new(bool), new(int)),
	}
	return r.Expect(), r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestExpiry: a Bundle works exactly while it has a valid certificate, as a client and as a server.
func TestExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, err := NewAuthority()
		must(t, err)
		node, renewer := expecting(t, ca, Identity{Role: Node, Name: "n1"}, time.Hour)
		other, lasting := expecting(t, ca, Identity{Role: Mirror}, 24*time.Hour)
		must(t, lasting.First(t.Context()))
		connects := func(when string, want bool) {
			t.Helper()
			unchecked := node.Client() // as in earlier releases, which show an expired certificate
			unchecked.VerifyConnection = nil
			for what, err := range map[string]error{
				"as a server":                handshake(node.Server(), other.Client()),
				"as a client":                handshake(other.Server(), node.Client()),
				"as a client without checks": handshake(other.Server(), unchecked),
			} {
				if (err == nil) != want {
					t.Errorf("%s, %s: %v", when, what, err)
				}
			}
		}
		if err := node.Check(); !errors.Is(err, ErrNoCertificate) {
			t.Errorf("at first: %v", err)
		}
		connects("without a certificate", false)
		must(t, renewer.First(t.Context()))
		connects("with the first certificate", true)
		time.Sleep(time.Hour + time.Second)
		if err := node.Check(); err == nil || !strings.Contains(err.Error(), "expired at") {
			t.Errorf("after its life: %v", err)
		}
		connects("with an expired certificate", false)
		must(t, renewer.First(t.Context()))
		connects("with the next certificate", true)
		if err := (&Renewer{Dir: renewer.Dir, Identity: Identity{Role: Node, Name: "n2"}}).Expect().Check(); !errors.Is(err, ErrNoCertificate) {
			t.Errorf("with the certificate of another node: %v", err)
		}
	})
}

// pipes is a listener for the ends of net.Pipe.
type pipes chan net.Conn

func (l pipes) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l pipes) Close() error { close(l); return nil }
func (pipes) Addr() net.Addr { return &net.TCPAddr{} }

// TestRefuseExpired: an open connection does not outlive its certificate, and a client that renews notices nothing.
func TestRefuseExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, err := NewAuthority()
		must(t, err)
		node, renewer := expecting(t, ca, Identity{Role: Node, Name: "n1"}, time.Hour)
		mirror, lasting := expecting(t, ca, Identity{Role: Mirror}, 24*time.Hour)
		must(t, errors.Join(renewer.First(t.Context()), lasting.First(t.Context())))
		l := make(pipes)
		server := &http.Server{Handler: RefuseExpired(http.NotFoundHandler()), ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0)}
		go func() { _ = server.Serve(tls.NewListener(l, mirror.Server())) }()
		defer server.Close()
		var dials atomic.Int32
		client := &http.Client{Transport: &http.Transport{
			TLSClientConfig: node.Client(),
			DialContext: func(context.Context, string, string) (net.Conn, error) {
				dials.Add(1)
				near, far := net.Pipe()
				l <- far
				return near, nil
			},
		}}
		defer client.CloseIdleConnections()
		post := func() error { // net/http does not repeat it
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://mirror/", strings.NewReader("x"))
			must(t, err)
			resp, err := client.Do(req)
			if err != nil {
				return err
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			return resp.Body.Close()
		}
		ctx, stop := context.WithCancel(t.Context())
		go func() { _ = renewer.Run(ctx) }()
		for range 180 {
			must(t, post())
			time.Sleep(time.Minute)
		}
		if n := dials.Load(); n > 10 {
			t.Errorf("%d connections in three hours", n)
		}
		stop()
		must(t, post())
		time.Sleep(time.Hour + time.Second)
		if post() == nil {
			t.Error("an open connection is served after its certificate has expired")
		}
		time.Sleep(time.Minute) // both ends of a pipe wait for their last message to be read
	})
}

// Clusters that share an authority get the same gossip key, however its key is encoded. Other authorities have others.
func TestGossipKey(t *testing.T) {
	one, err := NewAuthority()
	must(t, err)
	two, err := NewAuthority()
	must(t, err)
	sec1, err := x509.MarshalECPrivateKey(one.key.(*ecdsa.PrivateKey))
	must(t, err)
	shared, err := ParseAuthority(one.CertPEM(), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: sec1}))
	must(t, err)
	if !bytes.Equal(one.GossipKey(), shared.GossipKey()) || bytes.Equal(one.GossipKey(), two.GossipKey()) {
		t.Error("the gossip key does not depend on exactly the authority")
	}
}

func TestOverdue(t *testing.T) {
	ca, err := NewAuthority()
	must(t, err)
	node, renewer := expecting(t, ca, Identity{Role: Node, Name: "n1"}, time.Hour)
	if node.Overdue(time.Now()) {
		t.Error("it is overdue before it has a certificate")
	}
	must(t, renewer.First(t.Context()))
	must(t, node.Check())
	for left, want := range map[time.Duration]bool{30 * time.Minute: false, 16 * time.Minute: false, 14 * time.Minute: true, -time.Hour: true} {
		if got := node.Overdue(node.Expiry().Add(-left)); got != want {
			t.Errorf("with %s left: %t", left, got)
		}
	}
}

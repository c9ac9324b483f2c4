package certs

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"
	"time"
)

func TestLocalClient(t *testing.T) {
	l, err := NewLocal("server", "client", net.IPv4(127, 0, 0, 1))
	if err != nil {
		t.Fatal(err)
	}
	client, err := tls.X509KeyPair(l.Cert, l.Key)
	if err != nil {
		t.Fatal(err)
	}
	opts := x509.VerifyOptions{Roots: l.Server.ClientCAs, CurrentTime: time.Now().AddDate(0, -11, 0)}
	if _, err := client.Leaf.Verify(opts); err == nil {
		t.Error("the client's certificate is valid for a server")
	}
	opts.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	chains, err := client.Leaf.Verify(opts)
	if err != nil {
		t.Fatalf("after the clock was set back: %v", err)
	}
	if !chains[0][1].MaxPathLenZero {
		t.Error("the authority may sign other authorities")
	}
}
